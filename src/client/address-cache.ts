/**
 * Node resolves a host name in libuv's thread pool, which also runs the handlers' file calls, hashing and own lookups.
 * While they fill the pool, a lease extension could open no connection. So a connection does not wait for a slow
 * lookup, but uses the previous answer (as in RFC 8767, "Serving Stale Data").
 */
import dns, { type LookupAddress, type LookupOptions } from 'node:dns';
import type { LookupFunction } from 'node:net';

/** How long a connection waits for a lookup, if there is a previous answer. */
const LOOKUP_MS = 250;

/** Keeps the addresses of one host. */
export class AddressCache {
  /** The answer of the latest successful lookup. Empty before the first. */
  addresses: LookupAddress[] = [];
  /** The lookup in flight. All connections share it, so that lookups do not pile up in the pool. */
  #pending: Promise<LookupAddress[]> | null = null;

  /** The `lookup` option for connections to the host. */
  readonly lookup: LookupFunction = (host, options, callback) => {
    let timer: NodeJS.Timeout | undefined;
    this.#pending ??= this.#resolve(host, options).finally(() => (this.#pending = null));
    const previous = new Promise<LookupAddress[]>((resolve) => {
      if (this.addresses.length > 0) timer = setTimeout(resolve, LOOKUP_MS, this.addresses);
    });
    Promise.race([this.#pending, previous])
      .finally(() => clearTimeout(timer))
      .then(
        (all) => (options.all ? callback(null, all) : callback(null, all[0]!.address, all[0]!.family)),
        (error: NodeJS.ErrnoException) => callback(error, []),
      );
  };

  async #resolve(host: string, options: LookupOptions): Promise<LookupAddress[]> {
    this.addresses = await new Promise<LookupAddress[]>((resolve, reject) =>
      dns.lookup(host, { ...options, all: true }, (error, all) => (error ? reject(error) : resolve(all))),
    );
    return this.addresses;
  }
}
