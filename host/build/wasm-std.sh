#!/usr/bin/env bash
# Find or make a standard library for a target of plugins, and print where it is. EIGENSHIFT_STD_TARGET names the target:
# wasm32-unknown-unknown (the default) or wasm32-wasip2. For any other, such as another processor, only the first two ways are tried.
#
#   wasm-std.sh [CACHE_DIR]
#   wasm-std.sh --compilers CACHE_DIR    only prints `rustc -vV` of the compilers that would build a plugin
#
# Standard output has KEY=VALUE lines for `Library`: ORIGIN, and SYSROOT or RUSTC if the build must use one. Messages
# for people go to standard error. The script needs no root. Only `rustup target add` changes anything outside
# CACHE_DIR.
#
# The script tries these ways in order. EIGENSHIFT_WASM_STD=rustup|src|web|trixie chooses one of them.
#   rustup  the library of the toolchain; `rustup target add` installs it if it is missing
#   src     Debian's rust-src for exactly this rustc, compiled once with this rustc
#   web     Debian bookworm's rustc-web with its own sources, compiled once
#   trixie  Debian trixie's rustc with its prebuilt library, run with trixie's libc
# For wasm32-wasip2, the last three ways add Debian's wasi-libc.
# EIGENSHIFT_NO_RUSTUP=1 skips the first way, even if the library is installed. Use it on machines that may reach only
# package registries, and to test the other ways. With RUSTUP_AUTO_INSTALL=0, the first way uses an installed library
# but does not install one. With either variable, rustup is never asked to install anything.
#
# The first way must work on macOS: with bash 3.2, and without GNU tools.
set -euo pipefail

wasm=wasm32-unknown-unknown
wasi=wasm32-wasip2
target=${EIGENSHIFT_STD_TARGET:-$wasm}
say() { echo "wasm-std: $*" >&2; }
fail() { say "$*"; exit 1; }
has_std() { compgen -G "$1/lib/rustlib/$target/lib/libstd-*.rlib" >/dev/null; }

# folder WAY: prints where a way keeps its result. A compiled library is for one target; trixie's packages have both.
folder() {
  local suffix=
  if [ $target != $wasm ]; then suffix=-$target; fi
  case $1 in
    src) echo "$cache/src-$version$suffix" ;;
    web) echo "$cache/web-for-$version$suffix" ;;
    trixie) echo "$cache/trixie-for-$version" ;;
  esac
}

# need PACKAGE PROGRAM...: fails, and names what to install, if one of the programs is missing.
need() {
  local package=$1 program
  shift
  for program; do command -v "$program" >/dev/null || fail "$program is missing: install $package"; done
}

# This also keeps rustup's proxies for rustc and cargo from installing a toolchain.
if [ "${EIGENSHIFT_NO_RUSTUP:-0}" = 1 ]; then export RUSTUP_AUTO_INSTALL=0; fi

choose_ways() {
  choice=${EIGENSHIFT_WASM_STD:-auto}
  case $choice in
    auto) if [ "${EIGENSHIFT_NO_RUSTUP:-0}" = 1 ]; then ways="src web trixie"; else ways="rustup src web trixie"; fi ;;
    rustup | src | web | trixie) ways=$choice ;;
    *) fail "EIGENSHIFT_WASM_STD=$choice is not one of auto, rustup, src, web, trixie" ;;
  esac
  if [ $target != $wasm ] && [ $target != $wasi ]; then ways=${ways/ web trixie/}; fi
}

# The toolchain's compiler runs a plugin's tests. Debian's builds the component if an earlier run fell back to it. This
# neither downloads nor writes anything, so it cannot foresee the first fallback.
if [ "${1:-}" = --compilers ]; then
  export RUSTUP_AUTO_INSTALL=0
  cache=$2/wasm-std
  choose_ways
  "${RUSTC:-rustc}" -vV
  version=$(rustc -vV | sed -n 's/^release: //p')
  for way in $ways; do
    case $way in
      rustup) if has_std "$(rustc --print sysroot)"; then exit 0; fi ;;
      src) if has_std "$(folder src)"; then exit 0; fi ;;
      *) if has_std "$(folder $way)/usr"; then exec "$(folder $way)/rustc" -vV; fi ;;
    esac
  done
  case $ways in web | trixie) fail "$ways: the compiler is not downloaded yet" ;; esac
  exit 0
fi

# bash ignores `set -e` in a function that is called in a condition. So each way runs as a process of its own.
if [ "${1:-}" != --one-way ]; then
  cache=${1:-${XDG_CACHE_HOME:-$HOME/.cache}/eigenshift}/wasm-std
  need "the package coreutils" mkdir rm
  need "the package sed" sed
  need "Rust, for example from https://rustup.rs" rustc cargo
  mkdir -p "$cache"
  exec 9>"$cache/.lock"
  # macOS has no flock. Only the ways that need Debian write to the cache, and they require it.
  if command -v flock >/dev/null; then flock 9; fi
  choose_ways
  for way in $ways; do
    if bash "$0" --one-way "$way" "$cache"; then exit 0; fi
    say "$way: failed"
  done
  say "found no standard library for $target (tried: $ways)"
  fail "with internet access, run 'rustup target add $target' and try again"
fi

way=$2 cache=$3
sysroot=$(rustc --print sysroot)
rustc=$sysroot/bin/rustc
[ -x "$rustc" ] || rustc=$(command -v rustc)
cargo=$sysroot/bin/cargo
[ -x "$cargo" ] || cargo=$(command -v cargo)
version=$("$rustc" -vV | sed -n 's/^release: //p')
host=$("$rustc" -vV | sed -n 's/^host: //p')
work=$cache/.work-$way
trap 'rm -rf "$work"' EXIT
rm -rf "$work"

# --- Debian packages from other suites than the machine's own, with separate lists and caches for apt ---------------

# stanza main|security SUITE: prints an apt source for the suite, with the mirror and the key that the machine uses.
stanza() {
  local own=/etc/apt/sources.list.d/debian.sources uri key
  uri=http://deb.debian.org/debian
  if [ "$1" = security ]; then uri=http://deb.debian.org/debian-security; fi
  key=/usr/share/keyrings/debian-archive-keyring.gpg
  if [ -r "$own" ]; then
    local found
    found=$(awk -v kind="$1" 'BEGIN { RS = ""; FS = "\n" }
      { uri = ""; key = ""; security = 0
        for (i = 1; i <= NF; i++) {
          if ($i ~ /^URIs:/) { uri = $i; sub(/^URIs:[ \t]*/, "", uri); sub(/[ \t].*/, "", uri) }
          if ($i ~ /^Signed-By:/) { key = $i; sub(/^Signed-By:[ \t]*/, "", key) }
          if ($i ~ /^Suites:.*-security/) security = 1
        }
        if (uri != "" && security == (kind == "security")) { print uri "\t" key; exit } }' "$own")
    if [ -n "$found" ]; then
      uri=${found%%$'\t'*}
      key=${found#*$'\t'}
      [ -n "$key" ] || key=/usr/share/keyrings/debian-archive-keyring.gpg
    fi
  fi
  printf 'Types: deb\nURIs: %s\nSuites: %s\nComponents: main\nSigned-By: %s\n\n' "$uri" "$2" "$key"
}

apt() {
  local tool=$1
  shift
  "$tool" -o Dir::Etc::SourceList="$work/apt/use.sources" -o Dir::Etc::SourceParts=/dev/null \
    -o Dir::State::Lists="$work/apt/lists" -o Dir::Cache="$work/apt/cache" -o APT::Sandbox::User= \
    -o Acquire::Languages=none -o Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false "$@"
}

use_suites() {
  command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || fail "$way: this is not a Debian machine"
  need "the package util-linux" flock
  need "the package mawk" awk
  need "the package findutils" find
  need "the package tar" tar
  [ "$(uname -m)" = x86_64 ] || fail "$way: works only on x86_64"
  mkdir -p "$work/apt/lists/partial" "$work/apt/cache/archives/partial" "$work/debs"
  local suite
  for suite; do
    case $suite in *-security) stanza security "$suite" ;; *) stanza main "$suite" ;; esac
  done >"$work/apt/use.sources"
  say "$way: reading the package lists of $*"
  apt apt-get -qq update >&2
}

fetch() {
  say "$way: downloading $*"
  (cd "$work/debs" && apt apt-get -qq download "$@" >&2)
}

# unpack INTO TAR_ARGS...: unpacks all downloaded packages.
unpack() {
  local into=$1 deb
  shift
  mkdir -p "$into"
  for deb in "$work"/debs/*.deb; do dpkg-deb --fsys-tarfile "$deb" | tar -x -C "$into" "$@"; done
}

# add_libc SYSROOT SUITE: puts the suite's wasi-libc where rustc expects its own copy, and notes the package's version.
add_libc() {
  local into=$1/lib/rustlib/$wasi/lib/self-contained file
  rm -f "$work"/debs/*.deb
  fetch "wasi-libc/$2"
  unpack "$work/libc" "./usr/lib/$wasi"
  # Debian's prebuilt library has links to the installed package here.
  rm -rf "$into"
  mkdir -p "$into"
  for file in libc.a crt1-command.o crt1-reactor.o; do cp "$work/libc/usr/lib/$wasi/$file" "$into/"; done
  dpkg-deb --field "$work"/debs/*.deb Version >"$into/version"
}

# with_libc SYSROOT: prints the end of ORIGIN. The version of wasi-libc affects the bytes of a plugin.
with_libc() {
  if [ $target = $wasi ]; then echo ", and wasi-libc $(cat "$1/lib/rustlib/$wasi/lib/self-contained/version")"; fi
}

# --- the library, compiled once ------------------------------------------------------------------------------------

# compile_std RUSTC SOURCES INTO: builds an empty crate with -Z build-std, and copies the library's rlibs from its
# dependencies. RUSTC gets a sysroot that has the sources where cargo looks for them. The rlibs have bitcode, because
# plugins use LTO. Paths are remapped, so that the plugins' bytes do not depend on this machine.
compile_std() {
  local compiler=$1 sources=$2 into=$3 crate=$work/mkstd own
  own=$("$compiler" --print sysroot)
  say "$way: compiling the standard library for $target with $("$compiler" -V)"
  mkdir -p "$crate/src" "$crate/view/lib/rustlib/src" "$into/lib/rustlib/$target/lib"
  ln -s "$own/lib/rustlib/$host" "$crate/view/lib/rustlib/$host"
  ln -s "$sources" "$crate/view/lib/rustlib/src/rust"
  printf '#!/bin/sh\nexec "%s" --sysroot="%s" "$@"\n' "$compiler" "$crate/view" >"$crate/rustc"
  chmod +x "$crate/rustc"
  printf '[package]\nname = "mkstd"\nversion = "0.0.0"\nedition = "2021"\n[profile.release]\ndebug = 0\n[workspace]\n' >"$crate/Cargo.toml"
  : >"$crate/src/lib.rs"
  local sep=$'\x1f'
  (cd "$crate" && env -u RUSTUP_TOOLCHAIN -u RUSTFLAGS -u CARGO_BUILD_TARGET RUSTC="$crate/rustc" RUSTC_BOOTSTRAP=1 \
    CARGO_ENCODED_RUSTFLAGS="-Cembed-bitcode=yes${sep}--remap-path-prefix=$crate=/std${sep}--remap-path-prefix=$sources=/std${sep}--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}/registry/src=/crates" \
    CARGO_TARGET_DIR="$crate/target" "$cargo" build --quiet --release -Z build-std=std,panic_abort --target $target >&2)
  find "$crate/target/$target/release/deps" -name 'lib*.rlib' ! -name 'libmkstd*' \
    -exec cp {} "$into/lib/rustlib/$target/lib/" \;
  has_std "$into" || fail "$way: the build left no libstd"
}

# foreign_rustc ROOT LOADER LIBRARIES FINAL_ROOT: writes ROOT/rustc, which starts the unpacked rustc in FINAL_ROOT
# through LOADER, so that it finds its own libraries. It uses the linkers of the toolchain.
foreign_rustc() {
  printf '#!/bin/sh\nexec "%s" --library-path "%s" "%s/usr/bin/rustc" "$@"\n' "$2" "$3" "$4" >"$1/rustc"
  chmod +x "$1/rustc"
  ln -sfn "$sysroot/lib/rustlib/$host/bin" "$1/usr/lib/rustlib/$host/bin"
}

# The standard library of a recent Rust calls functions that trixie's own wasi-libc lacks.
recent_libc=trixie-backports

case $way in
  rustup)
    if ! has_std "$sysroot"; then
      [ "${RUSTUP_AUTO_INSTALL:-1}" != 0 ] || fail "rustup: $target is not installed, and automatic installation is off"
      need "it from https://rustup.rs" rustup
      # macOS has no timeout.
      limit=
      if command -v timeout >/dev/null; then limit="timeout 300"; fi
      say "rustup: adding the target $target to the toolchain"
      $limit rustup target add $target >&2 || fail "rustup: could not add the target"
      has_std "$sysroot" || fail "rustup: added the target, but $sysroot has no libstd for it"
    fi
    printf 'ORIGIN=%s\n' "rustup's standard library of $version"
    ;;

  src)
    made=$(folder src)
    if ! has_std "$made"; then
      # trixie-backports has the package today, but may drop it. Then the other suites may have it.
      use_suites trixie-backports bookworm-security sid
      package=$(apt apt-cache madison rust-src rust-web-src 2>/dev/null | awk -F'|' -v want="$version+" \
        '{ gsub(/ /, "", $1); gsub(/ /, "", $2) } index($2, want) == 1 { print $1 "=" $2; exit }')
      [ -n "$package" ] || fail "src: no package holds the sources of rustc $version"
      fetch "$package"
      unpack "$work/unpacked" --wildcards './usr/src/*/library/*'
      sources=$(echo "$work"/unpacked/usr/src/*)
      if [ $target = $wasi ]; then add_libc "$work/made" $recent_libc; fi
      compile_std "$rustc" "$sources" "$work/made"
      # rustc looks for rust-lld and wasm-component-ld in the sysroot, next to the library of the target.
      ln -s "$sysroot/lib/rustlib/$host" "$work/made/lib/rustlib/$host"
      rm -rf "$made"
      mv "$work/made" "$made"
    fi
    printf 'ORIGIN=%s\nSYSROOT=%s\n' "standard library of $version compiled from Debian's rust-src$(with_libc "$made")" "$made"
    ;;

  web)
    made=$(folder web)
    if ! has_std "$made/usr"; then
      use_suites bookworm bookworm-security
      candidate=$(apt apt-cache policy rustc-web | sed -n 's/^ *Candidate: //p')
      case $candidate in '' | '(none)') fail "web: no rustc-web here" ;; esac
      libstd=$(apt apt-cache depends libstd-rust-web-dev="$candidate" | sed -n 's/.*Depends: \(libstd-rust-web-[0-9.]*\)$/\1/p' | head -n 1)
      llvm=$(apt apt-cache depends "$libstd=$candidate" | sed -n 's/.*Depends: \(libllvm[0-9]*\).*/\1/p' | head -n 1)
      fetch rustc-web="$candidate" libstd-rust-web-dev="$candidate" "$libstd=$candidate" rust-web-src="$candidate" "$llvm" libz3-4
      unpack "$work/made" --exclude='./usr/share/*'
      foreign_rustc "$work/made" /lib64/ld-linux-x86-64.so.2 "$work/made/usr/lib/x86_64-linux-gnu" "$work/made"
      sources=$(echo "$work"/made/usr/src/*)
      compile_std "$work/made/rustc" "$sources" "$work/std"
      mkdir -p "$work/made/usr/lib/rustlib/$target"
      mv "$work/std/lib/rustlib/$target/lib" "$work/made/usr/lib/rustlib/$target/"
      if [ $target = $wasi ]; then
        use_suites $recent_libc
        add_libc "$work/made/usr" $recent_libc
      fi
      rm -rf "$work/made/usr/src" "$made"
      foreign_rustc "$work/made" /lib64/ld-linux-x86-64.so.2 "$made/usr/lib/x86_64-linux-gnu" "$made"
      mv "$work/made" "$made"
    fi
    printf 'ORIGIN=%s\nRUSTC=%s\n' "bookworm's $("$made/rustc" -V) with its own standard library$(with_libc "$made/usr")" "$made/rustc"
    ;;

  trixie)
    made=$(folder trixie)
    if ! has_std "$made/usr"; then
      use_suites trixie
      fetch rustc libstd-rust-dev libstd-rust-1.85 libstd-rust-dev-wasm32 libllvm19 libc6 libgcc-s1 libstdc++6 zlib1g \
        libzstd1 libffi8 libtinfo6 libedit2 libxml2 libbsd0 libmd0 liblzma5 libz3-4
      unpack "$work/made" --exclude='*wasm32-wasip1*' --exclude='./usr/share/*'
      add_libc "$work/made/usr" trixie
      libs=usr/lib/x86_64-linux-gnu
      foreign_rustc "$work/made" "$made/$libs/ld-linux-x86-64.so.2" "$made/$libs" "$made"
      rm -rf "$made"
      mv "$work/made" "$made"
      has_std "$made/usr" || fail "trixie: the packages hold no libstd"
    fi
    printf 'ORIGIN=%s\nRUSTC=%s\n' "trixie's $("$made/rustc" -V) with its prebuilt standard library$(with_libc "$made/usr")" "$made/rustc"
    ;;
esac
