/**
 * An expected failure, such as an outage of a web service. The host retries with backoff until the task expires.
 *
 * Any exception that is not a `Failure` is a bug: it is logged with its stack, and the call traps.
 */
export class Failure extends Error {}

/** The task or the trigger is invalid. The host does not retry. */
export class InvalidTask extends Failure {}

/** This operator has no response to the task. The host does not retry. */
export class NotApplicable extends Failure {}

/** The host retries after this delay, or later. */
export class RetryAfter extends Failure {
  constructor(readonly milliseconds: number) {
    super(`try again in ${milliseconds} ms`);
  }
}

/** Thrown by `check`. The operator that sent the response gets the code, in kebab-case, and the message. */
export class Rejection extends Failure {
  constructor(readonly code: string, message: string) {
    super(message);
  }
}

/** Bytes cannot be decoded, or a value does not fit its type. */
export class Malformed extends Failure {}

/** The shared state has no capacity for an entry, and has not changed. Unless `step` catches this, steps stop. */
export class StateFull extends Failure {
  constructor() {
    super('the shared state is full: raise `bytes` under [state] in avs.toml, or remove entries');
  }
}

/** A chain read failed. */
export class ChainError extends Failure {
  constructor(
    readonly kind: 'access-denied' | 'reverted' | 'unknown-block' | 'invalid-argument' | 'unavailable' | 'other',
    message: string,
    readonly revertData?: `0x${string}`,
  ) {
    super(message);
  }

  /** Whether a later read may succeed. */
  get isTransient(): boolean {
    return this.kind === 'unavailable' || this.kind === 'unknown-block';
  }
}

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));
