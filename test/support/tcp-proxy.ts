/** A TCP proxy that simulates a bad network: it can delay responses, hold them back, or break connections. */
import { once } from 'node:events';
import net from 'node:net';

export class TcpProxy {
  /** The `host:port` to which new connections are forwarded. */
  target: string;
  readonly #pairs = new Set<{ readonly client: net.Socket; readonly node: net.Socket }>();
  #server: net.Server | null = null;
  #holding = false;
  /** The delay of responses. Their order is preserved. */
  delayMs = 0;
  /** The number of connections that were accepted so far. */
  connections = 0;

  constructor(target: string) {
    this.target = target;
  }

  /** Starts the proxy, and returns its port. Port 0 picks a free one. */
  async listen(port = 0): Promise<number> {
    const server = net.createServer((client) => this.#connect(client)).listen(port, '127.0.0.1');
    await once(server, 'listening');
    this.#server = server;
    return (server.address() as net.AddressInfo).port;
  }

  /** Holds back responses, while requests still pass. */
  hold(): void {
    this.#holding = true;
    this.silence();
  }

  /** Holds back the responses of the open connections. New connections work. */
  silence(): void {
    for (const { node } of this.#pairs) node.pause();
  }

  /** Breaks all connections; answers that were held back are lost. New connections work. */
  cut(): void {
    this.#holding = false;
    for (const { client, node } of this.#pairs) {
      client.destroy();
      node.destroy();
    }
  }

  async close(): Promise<void> {
    const server = this.#server;
    this.#server = null;
    server?.close();
    this.cut();
    if (server?.listening) await once(server, 'close');
  }

  #connect(client: net.Socket): void {
    this.connections++;
    const at = this.target.lastIndexOf(':');
    const node = net.connect(Number(this.target.slice(at + 1)), this.target.slice(0, at));
    const pair = { client, node };
    this.#pairs.add(pair);
    client.on('data', (chunk) => node.write(chunk));
    const delayed: Buffer[] = [];
    node.on('data', (chunk: Buffer) => {
      if (this.delayMs === 0 && delayed.length === 0) return void client.write(chunk);
      // Each timer sends the oldest chunk, so the order holds when the delay changes or timers are late.
      delayed.push(chunk);
      setTimeout(() => client.write(delayed.shift()!), this.delayMs);
    });
    if (this.#holding) node.pause();
    for (const [one, other] of [
      [client, node],
      [node, client],
    ] as const) {
      one.on('error', () => {});
      one.on('close', () => {
        other.destroy();
        this.#pairs.delete(pair);
      });
    }
  }
}
