#!/bin/sh
# Builds the static, stripped binary for Linux, with its debug information beside it:
# target/distribution/tollgate and target/distribution/tollgate.debug.
#
# usage: dist.sh [--instrument | --profile FILE] [amd64|arm64]    default: this machine's architecture
#
# The options are the two builds of deploy/optimize.sh.
set -eu

usage() {
    echo "usage: dist.sh [--instrument | --profile FILE] [amd64|arm64]" >&2
    exit 2
}

# Both builds must have the same Cargo profile, because it is hashed into the function names that the counts refer to.
guidance=
no_debug=
out=target/distribution
case ${1:-} in
    --instrument)
        guidance=-Cprofile-generate
        no_debug=-Cdebuginfo=0 # Compiles faster, and this binary is only trained.
        out=target/instrumented
        shift
        ;;
    --profile)
        [ $# -ge 2 ] || usage
        guidance="-Cprofile-use=$(realpath -e "$2")"
        shift 2
        ;;
esac
[ $# -le 1 ] || usage
cd "$(dirname "$0")/.."

case ${1:-$(uname -m)} in
    amd64 | x86_64) cpu=x86_64 ;;
    arm64 | aarch64) cpu=aarch64 ;;
    *) usage ;;
esac
target=$cpu-unknown-linux-gnu

# Luau needs a C++17 compiler and the static libstdc++, both of which come with g++.
# Debian has the cross tools in crossbuild-essential-amd64 and crossbuild-essential-arm64.
tools=
if [ "$cpu" != "$(uname -m)" ]; then
    tools=$cpu-linux-gnu-
    rustup target add "$target"
fi

set --
if [ -n "$guidance" ]; then
    set -- --config "profile.dist.lto='thin'"
fi

# The toolchain's LLD merges identical functions. Packed relocations require glibc 2.36.
# rustc keeps the unused functions of an instrumented binary, and some of them cannot link statically.
lld=$(rustc --print target-libdir)/../bin/gcc-ld
set -- "$@" -- -C link-arg="-B$lld" -C link-arg=-fuse-ld=lld -C link-arg=-Wl,--icf=all,--gc-sections,-z,now
glibc_minor=$(echo __GLIBC_MINOR__ | "${tools}gcc" -E -P -include features.h - | tail -n 1)
if [ "$glibc_minor" -ge 36 ]; then
    set -- "$@" -C link-arg=-Wl,-z,pack-relative-relocs
fi

# An explicit --target keeps the flags away from procedural macros, which cannot be static.
# With static glibc, the getrandom crate would read /dev/urandom instead of making the system call.
# With partial RELRO, rustc calls other crates directly instead of through a table. The linker's `-z now` makes it full again.
# The encoded form of RUSTFLAGS allows spaces in the profile's path.
flags=$(printf '%s\037' -Ctarget-feature=+crt-static -Crelro-level=partial -Clinker="${tools}gcc" \
    ${guidance:+"$guidance"} $no_debug)
CARGO_ENCODED_RUSTFLAGS="$flags--cfg=getrandom_backend=\"linux_getrandom\"" \
    cargo rustc --locked --profile dist --package tollgate --bin tollgate --target "$target" --target-dir target "$@"

# The debug link lets gdb, perf and addr2line find tollgate.debug beside the binary.
built=target/$target/dist/tollgate
mkdir -p "$out"
"${tools}objcopy" --only-keep-debug --compress-debug-sections "$built" "$out/tollgate.debug"
"${tools}objcopy" --strip-all --add-gnu-debuglink="$out/tollgate.debug" "$built" "$out/tollgate"
chmod 644 "$out/tollgate.debug"
ls -l "$out"
