#!/usr/bin/env bash
# The C compiler of check.sh. Zig has its own names for targets, so the options that select one are replaced.
options=()
while [ $# -gt 0 ]; do
  case $1 in
    -arch) shift ;;
    --target=* | -mmacosx-version-min=*) ;;
    *) options+=("$1") ;;
  esac
  shift
done
exec "$ZIG" cc -target aarch64-macos "${options[@]}" -O0 -g0 -fno-sanitize=undefined
