#!/usr/bin/env bash
# Ask for one price, and show it on the home chain, at a mirror on a second chain, and in a verified webhook.
set -euo pipefail

example=$(cd "$(dirname "$0")" && pwd)
anvil=${ANVIL:-anvil}
cast=${CAST:-cast}
fail() { echo "error: $1" >&2; exit 1; }
for program in eigenshift cargo python3 timeout "$anvil" "$cast"; do
    command -v "$program" > /dev/null || fail "$program is missing: see $example/README.md"
done

work=$(mktemp -d)
declare -A servers=()
clean_up() {
    local status=$?
    kill "${servers[@]}" 2> /dev/null || true
    wait
    if ((status == 0)); then rm -rf "$work"; return; fi
    tail -n 15 "$work"/*.log >&2 || true
    echo "The logs are in $work" >&2
}
trap clean_up EXIT
cd "$work"

# Runs a command to its end, and logs its progress.
run() { timeout --foreground 600 "$@" 2>> commands.log; }
# start NAME COMMAND...: runs a server in the background, with its output in NAME.log.
start() { timeout --kill-after 20 1800 "${@:2}" >> "$1.log" 2>&1 & servers[$1]=$!; }
# await WHAT COMMAND...: repeats the command until it succeeds.
await() {
    local deadline=$((SECONDS + 300))
    until "${@:2}"; do
        for name in "${!servers[@]}"; do kill -0 "${servers[$name]}" 2> /dev/null || fail "$name has stopped"; done
        ((SECONDS < deadline)) || fail "timed out waiting for $1"
        sleep 0.5
    done
}
url_of() { await "$1" grep -qs "^Listening on" "$1.log"; sed -n 's|^Listening on |http://|p' "$1.log"; }

echo "starting the web service and the second chain"
(umask 077; echo "whsec_$(head -c 32 /dev/urandom | base64)" > shop.secret)
start service python3 "$example/service.py" "$example/../price-oracle/data/ecb.csv" shop.secret
start anvil "$anvil" --port 0 --chain-id 31338 --hardfork prague --block-time 1 --slots-in-an-epoch 1
service=$(url_of service)
second_chain=$(url_of anvil)

echo "building the plugin"
run eigenshift plugin new prices --lang rust --contract "$example/contracts/out/Prices.json" >> commands.log
sed "s|https://api.example.org|$service|" "$example/plugin.rs" > prices/src/lib.rs
sed "s|https://api.example.org|$service|" "$example/avs.toml" > prices/avs.toml
run eigenshift plugin build prices >> commands.log

echo "starting the home chain and four operators"
start localnet eigenshift team localnet --project prices
await "the operators" grep -qs "The network is ready" localnet.log
# shellcheck source=/dev/null
source localnet/env

# The team's key is a public development key, which has ether on both chains.
echo "deploying the mirror, and starting the relay"
run eigenshift team mirror localnet/launch.toml --rpc "$ETH_RPC_URL" --to "$second_chain" \
    --artifact "$example/contracts/out/PriceMirror.json" --key localnet/team.key --yes > mirror.log
mirror=$(sed -n 's/^address = "\(0x[0-9a-fA-F]*\)".*/\1/p' mirror.log)
cat > relay.toml << END
descriptor = "$DESCRIPTOR"
rpc = ["$ETH_RPC_URL"]
data-dir = "relay-data"
from-block = 0

[[webhook]]
name = "shop"
url = "$service/answers"
secret-file = "shop.secret"

[[mirror]]
name = "second-chain"
rpc = ["$second_chain"]
address = "$mirror"
key = "localnet/team.key"
END
start relay eigenshift relay run --config relay.toml

echo "asking for EUR/USD"
feed=$("$cast" format-bytes32-string EUR/USD@ecb)
XDG_CACHE_HOME=$work run eigenshift ask "$feed" --for "$DESCRIPTOR" --rpc "$ETH_RPC_URL" --key localnet/team.key --yes > answer.log
echo "home     $(cat answer.log)"
at_mirror() { run "$cast" call --rpc-url "$second_chain" "$mirror" "$@"; }
is_delivered() { [ "$(at_mirror 'isDelivered(uint32)(bool)' 0)" = true ]; }
await "the mirror" is_delivered
price=$(at_mirror 'latest(bytes32)(int256,uint64)' "$feed")
echo "mirror   price ${price%%[[:space:]]*}"
await "the webhook" grep "^webhook " service.log
