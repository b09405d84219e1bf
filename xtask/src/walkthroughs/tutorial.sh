# What a reader of the tutorial does besides pasting commands: keep the network and each node in a terminal of its own,
# confirm each plan, and wait until a node has joined.
logs=$PWD
# Keeps the user's own credentials out of the test.
export DOCKER_CONFIG=$PWD
trap '[ $? = 0 ] || tail -n 30 "$logs"/*.log || true; kill $(jobs -p) 2> /dev/null || true; wait' EXIT
declare -A processes

# until_shown TERMINAL TEXT
until_shown() {
    for _ in $(seq 1200); do
        if grep -q "$2" "$logs/$1.log"; then return; fi
        kill -0 "${processes[$1]}"
        sleep 0.5
    done
    echo "timed out: $1 does not show $2"
    exit 1
}

# in_terminal TERMINAL TEXT ARGUMENTS...
in_terminal() {
    : > "$logs/$1.log"
    (exec eigenshift "${@:3}") >> "$logs/$1.log" 2>&1 &
    processes[$1]=$!
    until_shown "$1" "$2"
    cat "$logs/$1.log"
}

eigenshift() {
    local node digest
    node=$(grep -o 'node-[0-9]' <<< "$*" || true)
    case "$*" in
        "team rehearse "*) in_terminal rehearsal "is ready" "$@" ;;
        "avs join "*)
            digest=$(command eigenshift "$@" --check | awk '$1 == "digest" { print $2 }')
            in_terminal "$node" "operator sign" "$@" --accept "$digest" ;;
        "operator sign "*)
            command eigenshift "$@" --yes
            until_shown "$node" "check.* failed" ;;
        "team launch "* | "team sync "*) command eigenshift "$@" --yes ;;
        "ask "*) XDG_CACHE_HOME=$logs command eigenshift "$@" --yes ;;
        *) command eigenshift "$@" ;;
    esac
}
