#!/usr/bin/env bash
# Type-checks the workspace in the current folder for macOS on Apple silicon. Nothing is linked or run.
#
#   check.sh CONDA_PREFIX_WITH_RUST VENV_WITH_ZIGLANG [OPTIONS OF CARGO CHECK]
set -euo pipefail

export RUSTC=$1/bin/rustc
ZIG=$(echo "$2"/lib/python*/site-packages/ziglang/zig)
shift 2
here=$(cd "$(dirname "$0")" && pwd)
ZIG_GLOBAL_CACHE_DIR=$(mktemp -d)
trap 'rm -rf "$ZIG_GLOBAL_CACHE_DIR"' EXIT
export ZIG ZIG_GLOBAL_CACHE_DIR ZIG_LOCAL_CACHE_DIR=$ZIG_GLOBAL_CACHE_DIR

# Build scripts compile their C code even for a check.
export CC_aarch64_apple_darwin=$here/cc.sh AR_aarch64_apple_darwin=ar
# Build scripts and macros are linked with this machine's compiler, not with conda's.
export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=cc

# Inheriting from `dev` would optimize the libraries that Cargo.toml lists for it, also in build scripts and macros.
"${CARGO:-cargo}" check --target aarch64-apple-darwin --keep-going --profile macos \
  --config 'profile.macos.inherits="release"' --config profile.macos.opt-level=0 "$@"
