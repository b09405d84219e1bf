#!/bin/sh
# Stands in for the program under whose name it is linked. Records each call in the folder $FAKE.
name=${0##*/}
echo "$name $*" >>"$FAKE/calls"
case "$name $*" in
  "rustc --print sysroot") echo "$FAKE/sysroot" ;;
  "rustc -vV")
    echo "host: x86_64-unknown-linux-gnu"
    case $0 in */trixie-for-1.95.0/rustc) echo "release: 1.85.0" ;; *) echo "release: 1.95.0" ;; esac
    ;;
  "rustup target add "*)
    mkdir -p "$FAKE/sysroot/lib/rustlib/$3/lib"
    : >"$FAKE/sysroot/lib/rustlib/$3/lib/libstd-0.rlib"
    ;;
  *) exit 1 ;;
esac
