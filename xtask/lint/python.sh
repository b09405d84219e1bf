# Lints, type-checks and unit-tests the Python SDK and all plugins in Python, in the current folder.
# `xtask/src/walkthroughs/lints.rs` sets the variables.
root=$settings/../..
python=$build_python/bin/python3
export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$root/sdk-guest/python:src"
"$python" -m unittest discover -s "$root/sdk-guest/python/test"

mkdir projects
cp -r "$root/sdk-guest/python" sdk
cp -r "$root/plugins/flights/python" projects/flights
cp -r "$source_chains" projects/source-chains
cp -r "$root/sdk-guest/behaviours" projects/behaviours
new() { eigenshift plugin new "$1" --lang python --path "projects/$1" "${@:2}"; }
for template in $templates; do new "${template/,/-}" --template "$template"; done
with_base=$root/plugins/flights/rust/contracts/out/FlightDelay.json
without_base=$root/plugins/onchain-squares/contracts/out/Squares.json
new base --contract "$with_base"
new base-observe --contract "$with_base" --template observe
new custom --contract "$without_base"
new custom-observe --contract "$without_base" --template observe

for project in projects/*; do
    if compgen -G "$project/test/*.py" > /dev/null; then
        (cd "$project" && PYTHONPATH="eigenshift:$PYTHONPATH" "$python" -m unittest discover -s test)
        # One run of pyright checks all projects, and finds a module only beside its importer.
        mv "$project"/test/*.py "$project/src"
    else
        (cd "$project" && "$python" -c 'from eigenshift import build; build.world()')
    fi
done
# These services are no plugins, so they only get the static checks.
mkdir -p projects/{classifier,price-mirror}/src
cp "$root/plugins/classifier/service.py" projects/classifier/src
cp "$root/examples/price-mirror/service.py" projects/price-mirror/src
(cd projects/plain && "$python" -m eigenshift.build types ../../types)
"$lint_python/bin/ruff" check --no-cache --no-respect-gitignore --config "$settings/ruff.toml" sdk projects/*/src
cp "$settings/pyrightconfig.json" .
PYTHONPATH= "$lint_js/node_modules/.bin/pyright" --warnings --pythonpath "$python"
