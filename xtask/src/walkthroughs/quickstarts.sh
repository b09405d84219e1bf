# What a reader of the quickstarts does besides pasting commands: keep `avs join` in a second terminal, consent, and
# copy values from its output. The caller sets $anvil, $cast and $docker_registry to the paths of these programs.
terminal=$PWD/join.log
# Keeps the user's own credentials out of the test.
export DOCKER_CONFIG=$PWD
touch "$terminal"
trap 'cat "$terminal"; kill $(jobs -p) || true; wait' EXIT

# The pages start these with `&`. `exec` makes the program itself the job that the trap ends.
anvil() { exec "$anvil" "$@"; }
docker-registry() { exec "$docker_registry" "$@"; }

# The pages poll without a limit.
naps=0
sleep() {
    if ((++naps > 600)); then echo "timed out" >&2; exit 1; fi
    command sleep "$@"
}

# Prints the hexadecimal value after the label $1.
labelled() { awk -v label="$1" '$1 == label && $2 ~ /^0x/ && !seen++ { print $2 }'; }

# Waits for the text $1 in the second terminal, then prints that terminal for the comparison with the page.
until_shown() { until grep -q "$1" "$terminal"; do kill -0 "$joining"; sleep 1; done; cat "$terminal"; }

cast() {
    case "$*" in
        "send TO DATA "*)
            "$cast" send "$(labelled to < "$terminal")" "$(labelled data < "$terminal")" "${@:4}"
            until_shown "Waiting for the signature" ;;
        "send SENDER "*) "$cast" send "$(labelled sender < "$terminal")" "${@:3}" ;;
        *) "$cast" "$@" ;;
    esac
}

eigenshift() {
    if [ "$1 ${2:-}" != "avs join" ]; then command eigenshift "$@"; return; fi
    # The prompt needs a terminal.
    digest=$(command eigenshift "$@" --check | labelled digest)
    (exec eigenshift "$@" --accept "$digest") > "$terminal" 2>&1 &
    joining=$!
    until_shown "Waiting until it is mined"
}

# Runs after both pages: the second version is active, and the contract gets the right answer to a new question.
check_outcome() {
    grep 'version = "0.1.1"' avs.toml
    topic=$(cast send --private-key "$team_key" --gas-limit 500000 --json "$avs" 'ask(uint256)' 12 |
        python3 -c 'import json, sys; print(json.load(sys.stdin)["logs"][0]["topics"][1])')
    until [ "$(cast call "$avs" 'answers(uint32)(uint256)' $((topic)))" = 144 ]; do sleep 1; done
}
