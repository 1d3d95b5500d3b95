/** The crawler's flags, with the rules and examples for `--help` and for errors. */
import { readFileSync } from 'node:fs';
import { Command, InvalidArgumentError, Option } from 'commander';
import { parseHostsFile, parseResolveRule, type ResolveRule } from './address-guard.ts';
import { type CrawlSettings, DEFAULTS } from './options.ts';
import type { FollowHosts } from './scope.ts';
import { normaliseUrl } from './url.ts';

export interface Flags extends Omit<CrawlSettings, 'resolve' | 'sitemaps' | 'serverTls'> {
  readonly data: string;
  readonly sitemaps: boolean;
  readonly resolve: readonly ResolveRule[];
  readonly hostsFile: readonly ResolveRule[];
  /** PEM texts from the files. */
  readonly tlsCa?: string;
  readonly tlsClientCert?: string;
  readonly tlsClientKey?: string;
  readonly json: boolean;
  readonly quiet: boolean;
}

const MAX = 2 ** 31 - 1;

/** Makes a parser for whole numbers in a range. */
const whole =
  (min: number, max = MAX) =>
  (text: string): number => {
    const value = Number(text);
    if (!/^\d+$/.test(text) || value < min || value > max) {
      throw new InvalidArgumentError(`It is not a whole number from ${min} to ${max}.`);
    }
    return value;
  };

/** Wraps a parser so that commander shows its errors with the name of the flag. */
const checked =
  <T>(parse: (text: string) => T) =>
  (text: string): T => {
    try {
      return parse(text);
    } catch (error) {
      throw new InvalidArgumentError((error as Error).message);
    }
  };

const followHosts = (text: string): FollowHosts => {
  if (text === 'same' || text === 'site' || text === 'any') return text;
  const names = text.split(',').map((name) => name.trim());
  const bad = names.find((name) => normaliseUrl(`http://${name.replace(/^\*?\./, '')}/`) === null);
  if (bad !== undefined) throw new InvalidArgumentError(`"${bad}" is not a host name; for example: docs.example.org`);
  return names;
};

const serverUrl = (text: string): string => {
  if (normaliseUrl(text) === null)
    throw new InvalidArgumentError('It is not an http or https URL; for example: http://127.0.0.1:8080');
  return text;
};

const pemFile = (flags: string, about: string, env: string): Option =>
  new Option(flags, about).env(env).argParser(checked((path) => readFileSync(path, 'utf8')));

const product = (text: string): string => {
  if (!/^[a-z_-]+$/i.test(text))
    throw new InvalidArgumentError('Only letters, "-" and "_" are allowed (RFC 9309); for example: my-crawler');
  return text.toLowerCase();
};

const EXAMPLES = `
Examples:
  One site, one page a second:
    npm run crawl -- https://docs.example.org/ --contact me@example.org
  The first thousand pages of a site and its subdomains:
    npm run crawl -- https://docs.example.org/ --max-pages 1000 --follow-hosts site --contact me@example.org
  A server on your own machine, without pauses:
    npm run crawl -- http://127.0.0.1:3000/ --allow-private --delay-ms 0
  Several crawlers that share the work through a queue server:
    npm run crawl -- https://docs.example.org/ --server http://127.0.0.1:8080 --topic-prefix docs/

Ctrl-C finishes the pages in progress, and stops. The same command continues the crawl, also after a crash.
The pages are in an SQLite file: sqlite3 crawl-data/pages.db 'SELECT url, title FROM pages'`;

export function buildCommand(): Command {
  return new Command('npm run crawl --')
    .description('Crawl websites politely, with Ebbmark as the queue of pages.')
    .helpOption('-h, --help', 'Show help.')
    .argument('<url...>', 'Pages to start from.')
    .option(
      '--max-pages <n>',
      'Stop after this many stored pages, earlier runs included (default: no limit).',
      whole(1),
    )
    .option('--max-depth <n>', 'Follow at most this many links from a start page (default: no limit).', whole(0))
    .option('--data <dir>', 'Directory for queue.db and pages.db.', 'crawl-data')
    .option(
      '--concurrency <n>',
      'Most fetches at the same time, all hosts together.',
      whole(1, 1_000),
      DEFAULTS.concurrency,
    )
    .option(
      '--delay-ms <ms>',
      'Pause between two fetches from a host. Crawl-delay in robots.txt can make it longer.',
      whole(0),
      DEFAULTS.delayMs,
    )
    .option(
      '--per-host <n>',
      'Most fetches from a host at the same time (default: 1, or no limit with --delay-ms 0).',
      whole(1, 1_000),
    )
    .option(
      '--follow-hosts <which>',
      'same: the hosts of the start pages. site: their subdomains, too. any: all hosts. Or a list: a.org,b.org.',
      followHosts,
      DEFAULTS.followHosts,
    )
    .option('--no-sitemaps', 'Ignore sitemaps.')
    .option('--contact <address>', 'Your mail or web address. Each website sees it in the user agent.')
    .option('--product <token>', 'Name of the crawler, in the user agent and in robots.txt.', product, DEFAULTS.product)
    .option('--attempts <n>', 'Most attempts for a page.', whole(1, 100), DEFAULTS.attempts)
    .option('--backoff-ms <ms>', 'Pause before the second attempt. It doubles each time.', whole(1), DEFAULTS.backoffMs)
    .option('--max-bytes <n>', 'Largest page.', whole(1), DEFAULTS.maxBytes)
    .option('--timeout-ms <ms>', 'Longest fetch.', whole(1), DEFAULTS.timeoutMs)
    .option(
      '--headers-timeout-ms <ms>',
      'Longest wait for the start of an answer.',
      whole(1),
      DEFAULTS.headersTimeoutMs,
    )
    .option(
      '--lease-ms <ms>',
      'Time after which other crawlers take over the pages of one that crashed.',
      whole(500, 3_600_000),
      DEFAULTS.leaseMs,
    )
    .option('--grace-ms <ms>', 'Time that running fetches have after Ctrl-C.', whole(0), DEFAULTS.graceMs)
    .addOption(
      new Option(
        '--store <address>',
        'Keep the queue here, such as cassandra://HOST/KEYSPACE (default: queue.db).',
      ).conflicts('server'),
    )
    .option('--peer-address <host:port>', 'On Cassandra: where other crawlers reach this one.', DEFAULTS.peerAddress)
    .option('--server <url>', 'Use this queue server (default: a queue in this process).', serverUrl)
    .addOption(pemFile('--tls-ca <path>', 'CA certificates (PEM) for an https queue server.', 'EBBMARK_TLS_CA'))
    .addOption(
      pemFile('--tls-client-cert <path>', 'Client certificate (PEM) for the queue server.', 'EBBMARK_TLS_CLIENT_CERT'),
    )
    .addOption(
      pemFile('--tls-client-key <path>', 'Private key (PEM) of the client certificate.', 'EBBMARK_TLS_CLIENT_KEY'),
    )
    .option('--topic-prefix <text>', 'Prefix of the topics of this crawl.', DEFAULTS.topicPrefix)
    .option('--allow-private', 'Also fetch from private and loopback addresses.', DEFAULTS.allowPrivate)
    .addOption(
      new Option(
        '--resolve <host:address>',
        'Use this address for a host, such as *.docs.test:127.0.0.1. Repeat it for more.',
      )
        .argParser((text: string, before: readonly ResolveRule[]) => [...before, checked(parseResolveRule)(text)])
        .default([], 'none'),
    )
    .addOption(
      new Option('--hosts-file <path>', 'Use the addresses in a file like /etc/hosts.')
        .argParser(checked((path) => parseHostsFile(readFileSync(path, 'utf8'))))
        .default([], 'none'),
    )
    .option('--progress-ms <ms>', 'Time between two lines of progress.', whole(50), DEFAULTS.progressMs)
    .option('--json', 'Print the summary as JSON.', false)
    .option('--quiet', 'Print no progress.', false)
    .addHelpText('after', EXAMPLES);
}
