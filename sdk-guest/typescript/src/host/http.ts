// Requests to the hosts that `avs.toml` lists under `[http]`.
//
// `fetch` works, too, but throws a `TypeError` during an outage, which traps unless it is caught. Here an outage or an
// invalid body is a `Failure`, so it does not count against the plugin's version.

import { Failure, messageOf } from '../errors.js';

/** A complete HTTP response. */
export class Reply {
  constructor(readonly status: number, readonly headers: Headers, readonly body: Uint8Array) {}

  /** @throws Failure unless the status is 2xx. */
  throwForStatus(): this {
    if (this.status >= 200 && this.status < 300) return this;
    throw new Failure(`http: the service answered with status ${this.status}`);
  }

  text(): string {
    return new TextDecoder().decode(this.body);
  }

  /** To check the value's shape, pass it to the method `from` of an ABI type. */
  json(): unknown {
    try {
      return JSON.parse(this.text());
    } catch {
      throw new Failure('http: the reply is not JSON');
    }
  }
}

/** Sends a request with the arguments of `fetch`. Returns the reply, whatever its status. */
export async function send(url: string | URL, options?: RequestInit): Promise<Reply> {
  try {
    const reply = await fetch(url, options);
    return new Reply(reply.status, reply.headers, new Uint8Array(await reply.arrayBuffer()));
  } catch (error) {
    throw new Failure(`http: ${messageOf(error)}`);
  }
}

/** Sends a `GET` request. A status other than 2xx is a `Failure`. */
export async function get(url: string | URL, headers: HeadersInit = {}): Promise<Reply> {
  return (await send(url, { headers })).throwForStatus();
}
