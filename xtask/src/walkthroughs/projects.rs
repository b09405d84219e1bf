//! Build, test and run projects that no page shows: with libraries, and as earlier releases generated them.

use anyhow::Result;
use eigenshift_testing::releases::RELEASES;
use eigenshift_testing::setup::workspace::Workspace;

use super::{follow, follow_in};
use crate::suite::Suite;

/// Shell functions for [`NPM`] and [`PYPI`]. `services` gives a project HTTP, state and configuration.
const FUNCTIONS: &str = r#"
services() {
sed -i 's/^imports = .*/imports = ["log", "keyvalue", "config", "http"]\n\n[http]\nallow = ["https:\/\/api.example.org"]\n\n[config.region]\ntype = "string"\ndefault = "north"/; /^\[\[golden/,$d' avs.toml
python3 - <<'END_OF_FILE'
http = '\n\n[[task.http]]\nmethod = "GET"\nurl = "https://api.example.org/rate?of=EUR"\nreturns = "7"\n'
head, *tasks = open("tasks.toml").read().split("\n[[task]]\n")
open("tasks.toml", "w").write(head + "".join("\n[[task]]\n" + task.rstrip() + http for task in tasks))
END_OF_FILE
}
# refused COMMAND TEXT
refused() {
    if eigenshift plugin "$1" > said 2>&1; then exit 1; fi
    grep "$2" said || { cat said; exit 1; }
}
"#;

/// Adds npm packages to a TypeScript project. Its responses must still match the recorded ones.
const NPM: &str = r#"
eigenshift plugin new with-npm --lang js
cd with-npm
npm install --ignore-scripts --no-audit --no-fund @noble/hashes@2.5.1 viem@2.58.13
cat > src/keccak.ts <<'END_OF_FILE'
import { keccak_256 } from '@noble/hashes/sha3.js';
import { hexToBytes, keccak256 as hash } from 'viem';

export function keccak256(bytes: Uint8Array): Uint8Array {
  const found = keccak_256(bytes);
  if (found.join() !== hexToBytes(hash(bytes)).join()) throw new Error('two libraries differ');
  return found;
}
END_OF_FILE
# Timers, state, configuration and HTTP work, too.
services
sed -i 's/-n avs-plugin /-n avs-plugin-with-state /; s/ -d http//' package.json
sed -i 's/reported(squaring.onTaskRequest)/reported(later)/' src/plugin.ts
cat >> src/plugin.ts <<'END_OF_FILE'
import { get } from 'wasi:config/store@0.2.0-rc.1';
import { open } from 'wasi:keyvalue/store@0.2.0-draft2';
declare function setTimeout(then: () => void, ms: number): void;
async function later(task: Parameters<typeof squaring.onTaskRequest>[0]) {
  await new Promise<void>((done) => setTimeout(done, 5));
  const bucket = open('default');
  bucket.set('kept', task.request);
  if (bucket.get('kept')?.join() !== task.request.join() || get('region') !== 'north') throw new Error('wrong state');
  const rate = await fetch('https://api.example.org/rate?of=EUR');
  if ((await rate.text()) !== '7') throw new Error('wrong rate');
  return squaring.onTaskRequest(task);
}
END_OF_FILE
grep -q "reported(later)" src/plugin.ts
eigenshift plugin build
eigenshift plugin test
# The build names a package that is not installed, one with native code, and one that needs sockets.
mkdir node_modules/{native,sockets}
touch node_modules/native/fast.node
echo "require('./fast.node');" > node_modules/native/index.js
echo "require('node:net');" > node_modules/sockets/index.js
printf "import '%s';\n" not-installed native sockets >> src/plugin.ts
refused build 'Could not resolve "not-installed"'
grep 'the package native .* has native code' said
grep 'the package sockets .* needs Node.s own modules' said
"#;

/// Adds packages from PyPI to a Python project. Its responses must still match the recorded ones.
const PYPI: &str = r#"
eigenshift plugin new with-pypi --lang python
cd with-pypi
printf '%s\n' toolz==1.0.0 eth-abi==5.2.0 eth-utils==4.1.1 >> requirements.txt
sed -i 's/^from keccak import/import eth_abi\n&/; s/return encode(index, squared)/return eth_abi.encode(["uint32", "uint256"], [index, squared])/' src/squaring.py
echo 'from re import *' > src/regex.py
grep -q eth_abi.encode src/squaring.py
sed -i 's/^from keccak import/from toolz import pipe\nfrom keccak import/; s/return keccak256(payload)/return pipe(payload, keccak256)/' src/squaring.py
# State, configuration and HTTP work.
cp src/plugin.py plain.py
services
sed -i 's/wit_world.imports.types/wit_world.imports.eigenshift_avs_types/
s/^import squaring/from fetch import fetch\nfrom wit_world.imports import wasi_config_store as config, wasi_keyvalue_store as keyvalue\nimport squaring/
s/^\( *\)return \[squaring.answer(task.index, task.request)\]/\1bucket = keyvalue.open("default")\n\1bucket.set("kept", task.request)\n\1assert bucket.get("kept") == task.request and config.get("region") == "north"\n\1assert fetch("https:\/\/api.example.org\/rate?of=EUR") == (200, b"7")\n&/' src/plugin.py
grep -q 'bucket.get' src/plugin.py
eigenshift plugin build --world avs-plugin-with-services
eigenshift plugin test
# An import that avs.toml does not list gives no access.
sed -i 's/"keyvalue", //' avs.toml
refused test 'used `keyvalue`, which avs.toml does not list'
with() { sed "s/^import squaring/import $1\n&/" plain.py > src/plugin.py; }
with not_installed
refused build "No module named 'not_installed'"
# A package of 30 MB makes the component too large.
echo 'TABLE = bytes(range(1, 251)) * 120_000' > "$(echo .venv/lib/*/site-packages)/large.py"
with large
refused build 'plugin.wasm.*at most'
# A package with native code is named.
rm src/regex.py
with regex
refused build "native code, which cannot be part of a component: .*regex"
"#;

/// `$archive` has a folder for each language and some templates, as `eigenshift plugin new` of a release wrote it.
const RELEASE_PROJECTS: &str = r#"
tar -xzf "$archive"
check() { (cd "$1"; eigenshift plugin build; eigenshift plugin test) > "$1.log" 2>&1; }
builds=()
for language in js python; do
    check $language &
    builds+=($!)
done
# The projects in Rust have one name and one target folder, so they take turns.
for project in rust*/; do check "${project%/}"; done &
builds+=($!)
failed=0
for build in "${builds[@]}"; do wait $build || failed=1; done
cat ./*.log
[ $failed = 0 ]
for language in rust js python; do eigenshift dev $language --tasks 1 | tee said; grep -q 'numberSquared 144' said; done
"#;

/// Builds projects with packages from npm and PyPI. Uses neither a port nor cargo, so it may run beside other walkthroughs.
pub fn with_libraries(workspace: &Workspace) -> Result<()> {
    for (registry, script) in [("npm", NPM), ("PyPI", PYPI)] {
        let what = format!("packages from {registry}");
        println!("building a project with {what}");
        follow_in(workspace, registry, &what, &format!("{FUNCTIONS}{script}"))?;
    }
    Ok(())
}

/// Builds, tests and runs the projects that each release has generated.
pub fn of_releases(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    for release in &RELEASES {
        let what = format!("the projects of release {}", release.version);
        println!("building {what}");
        let archive = release.frozen().join("projects.tar.gz");
        follow(workspace, &what, &format!("archive='{}'{RELEASE_PROJECTS}", archive.display()))?;
    }
    Ok(())
}
