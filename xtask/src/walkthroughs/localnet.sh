# What a reader does besides pasting commands: keep `team localnet` in a second terminal, and press Ctrl-C there.
# The caller sets $cast to the path of that program.
terminal=$PWD/terminal.log
export DOCKER_CONFIG=$PWD
trap '[ $? = 0 ] || tail -n 20 "$terminal" localnet/node-*/node.log || true; kill $(jobs -p) 2> /dev/null || true; wait' EXIT

cast() { "$cast" "$@"; }

# The page polls without a limit.
naps=0
sleep() {
    if ((++naps > 600)); then
        echo "timed out"
        eigenshift task questions --for "$DESCRIPTOR"
        exit 1
    fi
    command sleep "$@"
}

# start_until TEXT ARGUMENTS...
start_until() {
    : > "$terminal"
    (exec eigenshift "${@:2}") >> "$terminal" 2>&1 &
    network=$!
    until grep -q "$1" "$terminal"; do kill -0 "$network"; sleep 1; done
    cat "$terminal"
}

eigenshift() {
    if [ "$1 $2" = "team localnet" ]; then start_until "is ready" "$@"; else command eigenshift "$@"; fi
}

# Sends the signal $1 to the command alone. Each of its children has the network's folder in its arguments.
stop_network() {
    kill "-$1" "$network"
    wait "$network"
    for arguments in /proc/[0-9]*/cmdline; do
        words=()
        { mapfile -d '' words < "$arguments"; } 2> /dev/null || continue
        if [[ "${words[*]}" == *"$PWD/localnet/"* ]]; then echo "left behind: ${words[*]}"; exit 1; fi
    done
}

until_nodes_agree() {
    until eigenshift task questions --for "$DESCRIPTOR" | grep "4 of 4 members replied, and they agree"; do sleep 1; done
}

# The reader of "Diagnose a stuck question" copies the hash of the declined question's transaction.
before_diagnose() {
    until_nodes_agree
    HASH=$(eigenshift task questions --for "$DESCRIPTOR" | grep -A 1 ^declined | grep -oE '0x[0-9a-f]{64}')
    export HASH
}

# The reader of "Release a plugin" raises the version.
before_release() {
    until_nodes_agree
    sed -i s/0.1.1/0.1.2/ avs.toml
}

# A production launch file with the registry kind $1 gives a paid answer, and stays as it is.
check_launch_file() {
    cp eigenshift/plugins/target/components/squares-avs.wasm plugin.wasm
    cp eigenshift/plugins/target/components/squares-avs.avs.toml avs.toml
    mkdir -p out/MyAvs.sol
    cp eigenshift/testing/support/contracts/out/PaidSquares.json out/MyAvs.sol/MyAvs.json
    echo 'artifact = "out/MyAvs.sol/MyAvs.json"' > contract.toml
    local account=0x2222222222222222222222222222222222222222
    eigenshift team init --network base --id my-avs --owner $account --publisher $account --operator $account --slasher none \
        --channel oci://registry.example.org/team/my-avs:stable --metadata-url https://example.org/my-avs.json \
        --strategy 0x93c4b944D05dfe6df7645A86cd2206016c51564D --min-stake "1 ether"
    [ "$1" = stake-registry ] || sed -i -e "s/^registry-kind = .*/registry-kind = \"$1\"/" -e '/^min-stake/d' launch.toml
    echo 'checker = "0x1111111111111111111111111111111111111111"' > launch.lock
    sha256sum launch.toml launch.lock > before

    start_until "node 1 has joined" team localnet
    stop_network HUP
    eigenshift team localnet
    source localnet/env
    cast send "$CONTRACT" 'ask(uint256)' 12 --value 0.1ether --private-key "$TEAM_KEY"
    until [ "$(cast call "$CONTRACT" 'answers(uint32)(uint256)' 0)" = 144 ]; do sleep 1; done
    stop_network TERM
    sha256sum --check before
}

# The template `state` and the example `points` can be launched, and a user proves a score.
check_shared_state() {
    eigenshift plugin new scores --lang rust --template state
    cp eigenshift/plugins/target/components/shared-scores.wasm scores/plugin.wasm
    cp -rL eigenshift/plugins/points points
    cp eigenshift/plugins/target/components/points.wasm points/plugin.wasm

    cd scores
    eigenshift team localnet
    source localnet/env
    local account=0x1111111111111111111111111111111111111111
    cast send "$CONTRACT" 'award(address,uint128)' $account 5 --private-key "$TEAM_KEY"
    until [ "$(cast call "$CONTRACT" 'hasScore(address,uint256,bytes32[])(bool)' $account 5 [])" = true ]; do sleep 1; done
    until eigenshift state get $account --for "$DESCRIPTOR"; do sleep 1; done
    stop_network TERM

    cd ../points
    start_until "node 1 has joined" team localnet
    stop_network TERM
}

check_no_node_compiled() {
    grep -q "origin=Disk" localnet/node-4/node.log
    if grep "origin=Compiled" localnet/node-*/node.log; then exit 1; fi
}
