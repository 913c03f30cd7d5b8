#!/bin/sh
# Builds the binary of deploy/dist.sh for this machine's architecture, with profile-guided and link-time optimization.
# It compiles twice: the first binary counts what a training workload executes, and the counts guide the second.
#
# usage: optimize.sh
#
# LLVM_PROFDATA  llvm-profdata of the LLVM version that `rustc -vV` prints; default: that of rustup's llvm-tools
set -eu
[ $# -eq 0 ] || { echo "usage: optimize.sh" >&2; exit 2; }
cd "$(dirname "$0")/.."

# Check the tool first, because it is only needed after a long build.
profdata=${LLVM_PROFDATA:-$(rustc --print target-libdir)/../bin/llvm-profdata}
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
if ! "$profdata" --version 2>/dev/null | grep -q "LLVM version $llvm\."; then
    echo "optimize.sh needs llvm-profdata $llvm: run 'rustup component add llvm-tools', or set LLVM_PROFDATA" >&2
    exit 1
fi

deploy/dist.sh --instrument

work=$PWD/target/instrumented
rm -rf "$work/counts"
LLVM_PROFILE_FILE="$work/counts/%m.profraw" cargo xtask bench train --binary "$work/tollgate"

# LLVM can leave garbage in a counter, beside which all other code would seem cold. No real count has 11 digits.
"$profdata" merge --text --failure-mode=warn --output "$work/counts.txt" "$work"/counts/*.profraw
sed -i -E '/^# Counter Values:/,/^(#|$)/ s/^[0-9]{11,}$/0/' "$work/counts.txt"
grep -q '^# Counter Values:' "$work/counts.txt" || { echo "the training left no usable counts" >&2; exit 1; }
"$profdata" merge --output "$work/tollgate.profdata" "$work/counts.txt"

deploy/dist.sh --profile "$work/tollgate.profdata"

# rustc silently ignores the counts of a function whose mangled name differs between the builds.
if ! nm target/distribution/tollgate.debug | grep -o '_[RZ].*tollgate_router.*' | grep -qxFf - "$work/counts.txt"; then
    echo "the counts do not match the second build, which is therefore not guided" >&2
    exit 1
fi
