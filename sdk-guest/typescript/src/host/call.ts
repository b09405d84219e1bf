import { Failure } from '../errors.js';

interface HostError {
  tag: string;
  val?: unknown;
}

/** Calls the host. The bindings attach the error of an import to their exception, as `payload`. */
export function callHost<T, E>(call: () => T, translate: (error: E) => Failure): T {
  try {
    return call();
  } catch (error) {
    const payload = (error as { payload?: E } | undefined)?.payload;
    throw payload ? translate(payload) : error;
  }
}

export const failureOf = (what: string) => ({ tag, val }: HostError): Failure => {
  const denied = 'not allowed here: list it in avs.toml, and use it in respond or observe';
  return new Failure(`${what}: ${tag === 'access-denied' ? denied : (val ?? tag)}`);
};

/** Drops a resource after its use. The host limits the open ones, and the garbage collector may never run. */
export function withResource<R extends object, T>(resource: R, use: (resource: R) => T): T {
  try {
    return use(resource);
  } finally {
    Reflect.get(resource as object, Symbol.dispose ?? Symbol.for('dispose'))?.call(resource);
  }
}
