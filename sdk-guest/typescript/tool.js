// @ts-check
// Builds and tests the project in the current folder. `package.json` calls the commands at the end of this file.

import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { join, resolve } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import * as esbuild from 'esbuild';

const SDK = fileURLToPath(new URL('src', import.meta.url));
const WIT = 'build/wit';
const BUNDLE = 'build/bundle.js';

/** esbuild also finds `src/plugin.ts` by this name. */
const ENTRY = './src/plugin.js';

const IMPORTS = [
  'eigenshift:avs/chain@0.1.0',
  'eigenshift:avs/log@0.1.0',
  'eigenshift:chains/reader@0.1.0',
  'eigenshift:secrets/store@0.1.0',
  'wasi:config/store@0.2.0-rc.1',
  'wasi:keyvalue/atomics@0.2.0-draft2',
  'wasi:keyvalue/store@0.2.0-draft2',
];

/** @type {Record<string, string>} */
const EXPORTS = {
  taskLifecycle: 'eigenshift:avs/task-lifecycle@0.1.0',
  observer: 'eigenshift:observation/observer@0.1.0',
  taskSource: 'eigenshift:avs/task-source@0.1.0',
  events: 'eigenshift:chains/events@0.1.0',
  taskSubmission: 'eigenshift:avs/task-submission@0.1.0',
  rotation: 'eigenshift:avs/rotation@0.1.0',
  operatorDirectory: 'eigenshift:avs/operator-directory@0.1.0',
};

/** Only the world of a plugin with shared state has these: nodes of release 0.4 refuse them. */
const STATE = { store: 'eigenshift:state/store@0.1.0', fold: 'eigenshift:state/fold@0.1.0' };

/**
 * Resolves the host's interfaces to the test host.
 * @type {esbuild.Plugin}
 */
const TEST_HOST = {
  name: 'test-host',
  setup(build) {
    build.onResolve({ filter: /^(eigenshift|wasi):/ }, ({ path }) => ({ path, namespace: 'host' }));
    build.onLoad({ filter: /./, namespace: 'host' }, ({ path }) => ({
      contents: `module.exports = require('./testing/host.js').interfaces[${JSON.stringify(path)}];`,
      resolveDir: SDK,
    }));
  },
};

/** @type {(message: string) => never} */
function exit(message) {
  console.error(`error: ${message}`);
  process.exit(1);
}

/** @param {string[]} words */
function node(...words) {
  const { status } = spawnSync(process.execPath, ['--enable-source-maps', ...words], { stdio: 'inherit' });
  if (status !== 0) process.exit(status ?? 1);
}

/** @param {esbuild.BuildOptions} options */
function bundle(options) {
  const { name = 'plugin', version = '0.0.0' } = JSON.parse(readFileSync('package.json', 'utf8'));
  const built = esbuild.build({
    bundle: true,
    format: 'esm',
    platform: 'browser',
    target: 'es2022',
    logLevel: 'warning',
    sourcemap: true,
    alias: { eigenshift: SDK },
    // The second entry tells uses of the global `fetch` from the same word in a text.
    define: { EIGENSHIFT_PACKAGE: JSON.stringify({ name, version }), fetch: 'globalThis.fetch' },
    ...options,
    metafile: true,
  });
  // esbuild has already printed the errors that it lists.
  return built.catch((error) => exit(error.errors ? 'the sources cannot be bundled' : error));
}

/**
 * Bundles files for Node.js, with the test host. Returns the paths of the bundles.
 * @param {string[]} entryPoints
 * @param {string[]} external
 */
async function native(entryPoints, external = ['node:*']) {
  const options = { entryPoints, external, plugins: [TEST_HOST], outdir: 'build/native', outbase: '.' };
  const { metafile } = await bundle(options);
  return Object.keys(metafile.outputs).filter((path) => path.endsWith('.js'));
}

/**
 * @param {string[]} imports
 * @param {string[]} exports
 */
function writeWorld(imports, exports) {
  rmSync(WIT, { recursive: true, force: true });
  cpSync('wit/deps', `${WIT}/deps`, { recursive: true, dereference: true });
  const items = [...imports.map((name) => `    import ${name};\n`), ...exports.map((name) => `    export ${name};\n`)];
  writeFileSync(`${WIT}/world.wit`, `package local:plugin;\n\nworld plugin {\n${items.join('')}}\n`);
}

function types() {
  writeWorld(IMPORTS, Object.values(EXPORTS));
  node('node_modules/.bin/jco', 'guest-types', WIT, '-o', 'types', '--feature', 'clocks-timezone', '--quiet');
}

async function test() {
  const files = existsSync('test') ? readdirSync('test', { recursive: true, encoding: 'utf8' }) : [];
  const tests = files.filter((file) => /\.test\.[jt]s$/.test(file)).map((file) => `./test/${file}`);
  if (!tests.length) return;
  // The tests may use Node's modules. Report those that the plugin uses before they fail a test in an obscure way.
  await native([ENTRY], []);
  node('--test', ...(await native(tests)));
}

/** Loads the plugin, and returns the interfaces that it implements, by name. */
async function implemented() {
  const [path] = await native([ENTRY], []);
  process.setSourceMapsEnabled(true);
  const exports = (await import(pathToFileURL(path).href)).default?.exports;
  if (!exports) exit('src/plugin.ts needs `export default plugin(...)` or `export default onchain(...)`');
  return exports;
}

/**
 * Returns the source location of each line of the bundle, for stack traces.
 * @param {string} code
 */
function locations(code) {
  const map = new SourceMap(JSON.parse(readFileSync(`${BUNDLE}.map`, 'utf8')));
  return code.split('\n').map((line, number) => {
    const entry = map.findEntry(number, line.length - line.trimStart().length);
    if (!('originalSource' in entry) || !entry.originalSource) return '';
    return `${join('build', entry.originalSource).replace(/.*node_modules\//, '')}:${entry.originalLine + 1}`;
  });
}

/** The component's world has only the imports that remain in the bundle, and the exports that the plugin defines. */
async function component() {
  const defined = await implemented();
  const names = Object.keys(EXPORTS).filter((name) => defined[name]);
  const exports = names.map((name) => EXPORTS[name]);
  let exported = names.map((name) => `export const ${name} = plugin.exports.${name};\n`).join('');
  if (defined.fold) {
    if (!existsSync('wit/deps/state')) exit('shared state needs wit/deps/state: run `eigenshift plugin update`');
    exports.push(STATE.fold);
    exported += `import { get, set, scan } from '${STATE.store}';\n`;
    exported += 'export const fold = plugin.exports.fold({ get, set, scan });\n';
  }
  const contents = `import plugin from '${ENTRY}';\nimport 'eigenshift/warm.js';\n${exported}`;
  const { metafile } = await bundle({
    stdin: { contents, resolveDir: resolve() },
    external: ['eigenshift:*', 'wasi:*'],
    outfile: BUNDLE,
  });
  const imports = new Set(metafile.outputs[BUNDLE].imports.map(({ path }) => path));
  writeWorld([...imports], exports);
  const code = readFileSync(BUNDLE, 'utf8');
  writeFileSync(BUNDLE, `${code}const EIGENSHIFT_LINES = ${JSON.stringify(locations(code))};\n`);
  const disabled = ['fetch-event', ...(/\.fetch\b/.test(code) ? [] : ['http'])];
  const options = ['-w', WIT, '-n', 'plugin', ...disabled.flatMap((feature) => ['-d', feature])];
  node('node_modules/.bin/componentize-js', BUNDLE, ...options, '-o', 'plugin.wasm');
}

const [command, file] = process.argv.slice(2);
if (command === 'types') types();
else if (command === 'test') await test();
else if (command === 'component') await component();
else if (command === 'run' && file) node(...(await native([resolve(file)])));
else exit('usage: node eigenshift/tool.js types | test | component | run FILE');
