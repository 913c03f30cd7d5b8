#!/bin/sh
# Builds the static, stripped binary for Linux, with its debug information beside it:
# target/distribution/tollgate and target/distribution/tollgate.debug.
#
# usage: dist.sh [amd64|arm64]    default: this machine's architecture
set -eu
cd "$(dirname "$0")/.."

case ${1:-$(uname -m)} in
    amd64 | x86_64) cpu=x86_64 ;;
    arm64 | aarch64) cpu=aarch64 ;;
    *) echo "usage: dist.sh [amd64|arm64]" >&2; exit 2 ;;
esac
target=$cpu-unknown-linux-gnu

# Debian has the cross tools in crossbuild-essential-amd64 and crossbuild-essential-arm64.
tools=
if [ "$cpu" != "$(uname -m)" ]; then
    tools=$cpu-linux-gnu-
    rustup target add "$target"
fi

# An explicit --target keeps the flags away from procedural macros, which cannot be static.
# With static glibc, the getrandom crate would read /dev/urandom instead of making the system call.
RUSTFLAGS="-C target-feature=+crt-static -C linker=${tools}gcc --cfg getrandom_backend=\"linux_getrandom\"" \
    cargo build --locked --profile dist --package tollgate --target "$target" --target-dir target

# The debug link lets gdb, perf and addr2line find tollgate.debug beside the binary.
built=target/$target/dist/tollgate
out=target/distribution
mkdir -p "$out"
"${tools}objcopy" --only-keep-debug --compress-debug-sections "$built" "$out/tollgate.debug"
"${tools}objcopy" --strip-all --add-gnu-debuglink="$out/tollgate.debug" "$built" "$out/tollgate"
chmod 644 "$out/tollgate.debug"
ls -l "$out"
