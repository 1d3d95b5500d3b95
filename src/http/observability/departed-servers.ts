import type { Queue, ServerInfo } from '../../api/queue.ts';

/** A server that was stopped or has died. */
export interface GoneServer {
  readonly address: string;
  /** When the server was last seen in the cluster, in milliseconds since 1970. */
  readonly lastSeenAt: number;
}

/** How long a departed server stays listed. */
const KEPT_MS = 3 * 86_400_000;
const MAX_KEPT = 100;

/** Lists the servers, and remembers each departed server until a new server replaces it. */
export class DepartedServers {
  readonly #queue: Pick<Queue, 'servers'>;
  #last = { at: 0, addresses: new Set<string>() };
  #gone: readonly GoneServer[] = [];

  constructor(queue: Pick<Queue, 'servers'>) {
    this.#queue = queue;
  }

  /** The departed servers, the most recent first. */
  get gone(): readonly GoneServer[] {
    return this.#gone.filter(({ lastSeenAt }) => Date.now() - lastSeenAt < KEPT_MS);
  }

  async servers(): Promise<readonly ServerInfo[]> {
    const servers = await this.#queue.servers();
    const addresses = new Set(servers.flatMap(({ address }) => address ?? []));
    // Ignores a list without addresses. It means that the store is unreachable, not that all servers have departed.
    if (addresses.size > 0) this.#note(addresses);
    return servers;
  }

  #note(addresses: Set<string>): void {
    const known = [
      ...[...this.#last.addresses].map((address) => ({ address, lastSeenAt: this.#last.at })),
      ...this.gone,
    ];
    // Treats each new address as the replacement of the most recently departed server, and forgets that server.
    // Matching by address alone would not do, because a replacement often has another address.
    const newcomers = [...addresses].filter((address) => known.every((one) => one.address !== address)).length;
    this.#gone = known.filter(({ address }) => !addresses.has(address)).slice(newcomers, newcomers + MAX_KEPT);
    this.#last = { at: Date.now(), addresses };
  }
}
