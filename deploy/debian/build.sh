#!/bin/sh
# Builds the Debian package in target/debian and prints its path. Needs cargo-deb.
#
# usage: build.sh [OPTION OF CARGO DEB]...
# TOLLGATE_BIN  the binary to package; default: the one that deploy/dist.sh builds
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)

if ! cargo deb --version >/dev/null 2>&1; then
    echo "build.sh: cargo-deb is missing: run 'cargo install cargo-deb'" >&2
    exit 1
fi
[ -n "${TOLLGATE_BIN:-}" ] || "$root/deploy/dist.sh" >&2

# Generate the man pages and shell completions here, because `cargo deb` cannot run the binary.
assets=$root/target/deb-assets
rm -rf "$assets"
mkdir -p "$assets/man"
strip -o "$assets/tollgate" "${TOLLGATE_BIN:-$root/target/distribution/tollgate}"
"$assets/tollgate" man --out "$assets/man" >&2
for shell in bash fish zsh; do
    "$assets/tollgate" completions "$shell" >"$assets/$shell"
done

cargo deb --manifest-path "$root/crates/tollgate/Cargo.toml" --no-build --no-strip "$@"
