/**
 * A link is the connection from this server to a peer. A peer can be alive, and commit to the database, while its link is cut.
 * So the server pings each live peer once a second.
 */
import type { Environment } from '../api/environment.ts';
import type { QueueLogger } from '../api/logger.ts';
import type { Server } from '../storage/cassandra/shard-table.ts';
import { PATIENCE_MS, type Peers, PeerUnreachableError } from './peer-client.ts';

/** A link is cut after pings have failed for this time. It is longer than the time after which a frozen peer is presumed dead. */
const CUT_MS = 8_000;
/** Fewer failures may come from a pause of this server. */
const CUT_PINGS = 3;

interface Link {
  readonly address: string;
  isPinging: boolean;
  /** Failed pings in a row. */
  failures: number;
  answeredAt: number;
  isCut: boolean;
}

export class Links {
  readonly #env: Pick<Environment, 'monotonic'>;
  readonly #peers: Peers;
  readonly #log: QueueLogger;
  readonly #links = new Map<string, Link>();

  constructor(env: Pick<Environment, 'monotonic'>, peers: Peers, log: QueueLogger) {
    this.#env = env;
    this.#peers = peers;
    this.#log = log;
  }

  /** Pings these peers in the background, and forgets all others. */
  ping(servers: readonly Server[]): void {
    for (const name of this.#links.keys()) {
      if (!servers.some((server) => server.name === name)) this.#links.delete(name);
    }
    for (const server of servers) {
      const fresh = { isPinging: false, failures: 0, answeredAt: this.#env.monotonic(), isCut: false };
      const link = this.#links.get(server.name) ?? { address: server.address!, ...fresh };
      this.#links.set(server.name, link);
      if (!link.isPinging) void this.#ping(server, link);
    }
  }

  /** Whether the last ping has failed. */
  isFailing(name: string): boolean {
    return (this.#links.get(name)?.failures ?? 0) > 0;
  }

  isCut(name: string): boolean {
    return this.#links.get(name)?.isCut ?? false;
  }

  /** The addresses of peers whose links are cut. */
  get cut(): readonly string[] {
    return [...this.#links.values()].filter(({ isCut }) => isCut).map(({ address }) => address);
  }

  /** Whether this server reaches less than half of all servers. Of two halves, the one with the first name counts as larger. */
  isInMinority(self: string): boolean {
    const names = [self, ...this.#links.keys()].sort();
    const lead = names.length - 2 * this.cut.length;
    return lead < 0 || (lead === 0 && this.isCut(names[0]!));
  }

  async #ping(server: Server, link: Link): Promise<void> {
    const { address } = link;
    link.isPinging = true;
    const error = await this.#peers.call(server, 'ping', [], PATIENCE_MS).catch((error: unknown) => error);
    link.isPinging = false;
    if (this.#links.get(server.name) !== link) return;
    const now = this.#env.monotonic();
    // A refusal is an answer too.
    if (!(error instanceof PeerUnreachableError)) {
      if (link.isCut) this.#log.info({ address }, 'reached a peer again');
      Object.assign(link, { failures: 0, answeredAt: now, isCut: false });
      return;
    }
    link.failures++;
    if (link.isCut || link.failures < CUT_PINGS || now - link.answeredAt < CUT_MS) return;
    link.isCut = true;
    this.#peers.giveUp(server.name);
    this.#log.warn({ err: error, address }, 'failed to reach a peer that is alive; will retry. Check the network');
  }
}
