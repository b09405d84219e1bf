# Installs the package in a fresh Debian system with systemd, and runs it as an operator would.
set -euo pipefail
cd /check
export HOME=/root

step() { echo; echo "== $*"; }
# eventually SECONDS COMMAND...: retries it until it succeeds.
eventually() {
    local left=$1
    shift
    until "$@" > /tmp/output.log 2>&1; do
        if [ $((left--)) = 0 ]; then echo "still failing: $*"; cat /tmp/output.log; journalctl --no-pager | tail -50; exit 1; fi
        sleep 1
    done
}
status_says() { { systemctl status --no-pager --full "$1" || true; } | grep --fixed-strings -- "$2"; }
# says SERVICE TEXT: waits until the status of the service has this text. The service restarts automatically.
says() { eventually 15 status_says "$1" "$2"; cat /tmp/output.log; }

step "install it"
dpkg --install eigenshift.deb
[ "$(stat --format '%U %a' /var/lib/eigenshift)" = "eigenshift 700" ]
[ -z "$(systemd-analyze verify eigenshift.service eigenshift-relay.service 2>&1)" ]
man --where eigenshift
systemd-analyze security --no-pager eigenshift.service | tail -1

step "the demo, as an ordinary user in an empty folder"
mkdir --mode 777 /tmp/empty
(cd /tmp/empty && HOME=/tmp/empty setpriv --reuid nobody --regid nogroup --clear-groups eigenshift demo --tasks 4)

step "the commands of the README"
grep "^eigenshift " README.md | sed "s/eigenshift dev/& --tasks 3/" > /tmp/readme.sh
(cd /tmp/empty && HOME=/tmp/empty setpriv --reuid nobody --regid nogroup --clear-groups bash -ex /tmp/readme.sh)
[ -e /tmp/empty/my-avs/avs.toml ]

step "configuration errors: the status of the service names the fix"
systemctl start eigenshift
says eigenshift "there is no [[avs]] section: add one"
mv /etc/eigenshift/eigenshift.toml /tmp/
says eigenshift "there is no such file: name the configuration with --config, or write one"
systemctl stop eigenshift

step "four nodes with the unit's user and limits"
(mkdir /tmp/chain && cd /tmp/chain && exec eigenshift dev --every 1h > /tmp/chain/log 2>&1) &
eventually 60 grep --quiet "answers$" /tmp/chain/log
eigenshift devnet --keys price-oracle/keys
cp price-oracle.* /etc/eigenshift/
for number in 1 2 3 4; do
    for kind in key bls; do
        install --owner eigenshift --mode 600 price-oracle/keys/operator-$number.$kind /etc/eigenshift/
    done
    sed -e "s#^data-dir = .*#data-dir = \"/var/lib/eigenshift-$number\"#" -e 's#"../../plugins/target/components/#"#' \
        -e 's#"keys/#"#' price-oracle/operator-$number.toml > /etc/eigenshift/operator-$number.toml
    sed -e "s#eigenshift.toml#operator-$number.toml#" -e "s#^StateDirectory=.*#StateDirectory=eigenshift-$number#" \
        -e "s#^WorkingDirectory=.*#WorkingDirectory=/var/lib/eigenshift-$number#" \
        /usr/lib/systemd/system/eigenshift.service > /etc/systemd/system/operator-$number.service
done
systemctl daemon-reload
sed -i 's#^ExecStart=.*#& --bootstrap price-oracle#' /etc/systemd/system/operator-1.service
systemctl daemon-reload
systemctl start operator-1 operator-2 operator-3 operator-4
sed -i 's# --bootstrap price-oracle##' /etc/systemd/system/operator-1.service
systemctl daemon-reload
for number in 1 2 3 4; do eventually 90 eigenshift ready --config /etc/eigenshift/operator-$number.toml; done
answered() {
    [ "$(eigenshift status --config /etc/eigenshift/operator-3.toml | grep --count "^  task .*finalized")" = "$1" ]
}
for task in 1 2 3; do
    eigenshift task send --config /etc/eigenshift/operator-2.toml EUR/USD
    eventually 60 answered $task
done
eigenshift status --config /etc/eigenshift/operator-3.toml | grep finalized

step "a node that is killed restarts"
systemctl kill --signal KILL operator-4
sleep 1
eventually 60 eigenshift ready --config /etc/eigenshift/operator-4.toml

step "a node that hangs restarts"
frozen=$(systemctl show --property MainPID --value operator-4)
others=$(systemctl show --property MainPID --value operator-3)
kill -STOP "$frozen"
eventually 150 test ! -e "/proc/$frozen"
eventually 60 eigenshift ready --config /etc/eigenshift/operator-4.toml
[ "$others" = "$(systemctl show --property MainPID --value operator-3)" ]

step "more errors: a port in use, a folder of another user, a full volume"
sed 's#^http = .*#http = "127.0.0.1:8102"#' -i /etc/eigenshift/operator-4.toml
systemctl restart operator-4
says operator-4 "127.0.0.1:8102"
sed 's#^http = .*#http = "127.0.0.1:8104"#; s#^data-dir = .*#data-dir = "/root/data"#' -i /etc/eigenshift/operator-4.toml
says operator-4 "/root/data"
mkdir /srv/small
mount -t tmpfs -o size=1M tmpfs /srv/small
chown eigenshift /srv/small
sed 's#^data-dir = .*#data-dir = "/srv/small"#' -i /etc/eigenshift/operator-4.toml
mkdir --parents /etc/systemd/system/operator-4.service.d
printf '[Service]\nReadWritePaths=/srv/small\n' > /etc/systemd/system/operator-4.service.d/small.conf
systemctl daemon-reload
systemctl restart operator-4
says operator-4 "No space left on device"

step "install it again, and remove it: data and keys stay"
systemctl stop operator-1 operator-2 operator-3 operator-4
cp /tmp/eigenshift.toml /etc/eigenshift/
echo "# mine" >> /etc/eigenshift/eigenshift.toml
echo secret > /var/lib/eigenshift/node.key
before=$(cd / && find etc/eigenshift var/lib/eigenshift* -type f -exec sha256sum {} + | sort)
dpkg --install eigenshift.deb
[ "$before" = "$(cd / && find etc/eigenshift var/lib/eigenshift* -type f -exec sha256sum {} + | sort)" ]
dpkg --remove eigenshift
[ "$before" = "$(cd / && find etc/eigenshift var/lib/eigenshift* -type f -exec sha256sum {} + | sort)" ]
dpkg --purge eigenshift
[ -e /var/lib/eigenshift/node.key ] && [ -e /etc/eigenshift/operator-1.key ]
