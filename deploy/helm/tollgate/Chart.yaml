apiVersion: v2
name: tollgate
description: A clustered rate limiter that decides from memory and keeps its limits through crashes and failovers
type: application
version: 0.5.0
appVersion: 0.5.0
keywords: [rate-limiting, quota, raft]
