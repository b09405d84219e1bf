# Lints, type-checks and tests the TypeScript SDK, the templates, the starters and the plugins that use the SDK.
# `xtask/src/walkthroughs/lints.rs` sets the variables.
#
# All sources go into one project, because the compiler spends most of its time on the libraries' declarations.

root=$settings/../..
eigenshift plugin new all --lang js --template plain

# add NAME FOLDER
add() {
    mkdir "all/test/$1"
    for part in src test; do
        if [ -d "$2/$part" ]; then cp -r "$2/$part" "all/test/$1"; fi
    done
}

# generate NAME OPTIONS...
generate() {
    eigenshift plugin new "$@" --lang js
    add "$1" "$1"
}

for template in ${templates/plain/}; do
    generate "my-${template/,/-}" --template "$template"
done
with_base=$root/plugins/flights/rust/contracts/out/FlightDelay.json
without_base=$root/plugins/onchain-squares/contracts/out/Squares.json
generate base --contract "$with_base"
generate base-observe --contract "$with_base" --template observe
generate manual --contract "$without_base"
generate manual-observe --contract "$without_base" --template observe
add flights "$root/plugins/flights/typescript"
add behaviours "$root/sdk-guest/behaviours"
add source-chains "$source_chains"

cd all
mkdir test/sdk
cp -r "$root/sdk-guest/typescript/test" test/sdk
cp -r "$root/sdk-guest/testdata" test
ln -s "$build_js/node_modules" .
npm run check
npm test
# The project is in a folder that git ignores, and the linter would skip it.
git init --quiet
cp "$root/plugins/points/verify.mjs" "$root/host/state/tests/vectors.mjs" test
"$lint_js/node_modules/.bin/oxlint" --deny-warnings eigenshift src test
