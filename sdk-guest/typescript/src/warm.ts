// Runs while a component is built. The engine sets up built-in classes and regular expressions on first use, and each
// call starts from the build's snapshot, so it would otherwise repeat that work.

import { emit } from 'eigenshift:avs/log@0.1.0';
import * as abi from './abi.js';
import { toHex } from './bytes.js';
import { plugin } from './plugin.js';

// The generated bindings have a realm of their own, which the constructor of an imported function reaches.
for (const realm of [Function, emit.constructor]) {
  realm(`
    void [Array, BigInt, Error, JSON, Math, Number, Promise, Reflect, RegExp, Set, String, Symbol];
    for (const byte of [...new Uint8Array(new ArrayBuffer(1).slice(0))]) Number.isInteger(byte);
    (async () => await 0)();
  `)();
}

// The plugin's own callbacks must not run: they may have side effects, and the build has no host.
const type = abi.struct({ to: abi.address, data: abi.bytes, text: abi.string, list: abi.array(abi.int(256)) });
const address = new Uint8Array(20);
const hash = new Uint8Array(32);
const value = { to: toHex(address), data: toHex(hash), text: 'sample', list: [-1n] };
const task = {
  index: abi.uint(32).decode(abi.uint(32).encode(1)),
  request: type.encode(value),
  service: { avs: 'sample', chainId: 1n, serviceManager: address },
  referenceBlock: { number: 1n, hash },
  referenceTime: 1n,
};
const { taskLifecycle } = plugin({ request: type, response: type, digest: 'task', respond: () => [value] }).exports;
void taskLifecycle.onTaskRequest(task);
for (const signable of taskLifecycle.onSubmitTaskToLeader(task, [task.request])) {
  taskLifecycle.onLeaderProcessTaskResponse(task, { ...signable, operatorId: hash });
}
