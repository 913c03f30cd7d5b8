#!/bin/sh
# Generates a TypeScript client from a running node into ./client, and compiles the example: node example.js
# Needs openapi-generator-cli, which has generators for Go, Java and other languages, too, and tsc.
set -eu
cd "$(dirname "$0")"
# Version 7.26 leaves imports out of the runtime checks of one `oneOf` type, so they are turned off.
openapi-generator-cli generate -i http://127.0.0.1:8080/openapi.json -g typescript-fetch -o client \
    --additional-properties withoutRuntimeChecks=true,modelPropertyNaming=original
tsc --strict --target es2022 --module commonjs example.ts
