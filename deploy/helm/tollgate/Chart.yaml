apiVersion: v2
name: tollgate
description: A clustered rate limiter that never admits more than the limit and answers from memory
type: application
version: 0.2.0
appVersion: 0.2.0
keywords: [rate-limiting, quota, raft]
