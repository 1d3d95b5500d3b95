/**
 * Each folder imports only from those below it. See ARCHITECTURE.md.
 *
 *     http  audit  copy  testing
 *     open.ts
 *     cluster
 *     engine
 *     api
 *     storage
 *     core  heap-size.ts
 *
 * `from.path` and `to.path` are regular expressions on paths from the top of the repository.
 */

const NOT_OURS = 'node_modules';
const OPEN = '^src/open\\.ts$';
/** What an address and its settings may look like, which the program's settings have to know before a store is opened. */
const ADDRESS = '^src/storage/cassandra/cql/address\\.ts$';
const HEAP_SIZE = '^src/heap-size\\.ts$';
const PORT = '^src/storage/(store|transfer-window)\\.ts$';
/** The rows that pass through the port, and functions over their columns. */
const TABLES = '^src/storage/(tables|row-accessors|checkpoint-walk|indexes)\\.ts$';
/** The subfolders of http/ whose code each subfolder may import. `routes` may import all of them. */
const HTTP_IMPORTS = {
  auth: ['overload', 'errors'],
  overload: ['errors'],
  parsing: ['errors'],
  delivery: [],
  observability: [],
  errors: [],
};

/** @type {import('dependency-cruiser').IConfiguration} */
module.exports = {
  forbidden: [
    { name: 'no-circular', severity: 'error', from: {}, to: { circular: true } },
    { name: 'resolvable', severity: 'error', from: {}, to: { couldNotResolve: true } },
    {
      name: 'core-is-pure',
      comment: 'core does no I/O and knows no clock: it imports nothing outside core, packages and Node included.',
      severity: 'error',
      from: { path: '^src/core/' },
      to: { pathNot: '^src/core/' },
    },
    {
      name: 'storage-is-above-core',
      comment: 'The store port, and its drivers.',
      severity: 'error',
      from: { path: '^src/storage/' },
      to: { path: '^(src|crawler-example|examples|test|bench)/', pathNot: ['^src/(storage|core)/', HEAP_SIZE] },
    },
    {
      name: 'drivers-know-each-other-not',
      comment: 'A driver imports the port, core, and its own folder.',
      severity: 'error',
      from: { path: '^src/storage/([^/]+)/' },
      to: { path: '^src/storage/[^/]+/', pathNot: '^src/storage/$1/' },
    },
    {
      name: 'only-cql-knows-the-driver',
      comment: 'The Cassandra store and the cluster use the wide-column port, so the simulator can run them.',
      severity: 'error',
      from: { path: '^src/(cluster/|storage/cassandra/[^/]+$)' },
      to: { path: ['^src/storage/cassandra/cql/', '/cassandra-driver/'] },
    },
    {
      name: 'api-is-above-storage',
      comment:
        'What every queue has: its calls, the checks of input, keys, and measures. Of the store it knows the port.',
      severity: 'error',
      from: { path: '^src/api/' },
      to: { path: '^(src|crawler-example|examples|test|bench)/', pathNot: ['^src/(api|core|telemetry)/', PORT] },
    },
    {
      name: 'the-table-is-pure',
      comment: 'The client loads the table of operations and its schemas, so they load nothing but core.',
      severity: 'error',
      from: { path: '^src/api/(operations|schemas)/' },
      to: { pathNot: '^src/(core|api/(operations|schemas))/', dependencyTypesNot: ['type-only'] },
    },
    {
      name: 'engine-is-above-api',
      comment: 'The engine knows the port of the store, and no driver.',
      severity: 'error',
      from: { path: '^src/engine/' },
      to: {
        path: '^(src|crawler-example|examples|test|bench)/',
        pathNot: ['^src/(engine|api|core|telemetry)/', PORT, TABLES],
      },
    },
    {
      name: 'commands-are-on-top',
      comment: 'A command uses the engine; the engine knows no command.',
      severity: 'error',
      from: { path: '^src/engine/((state|scheduling|util)/|engine\\.ts)' },
      to: { path: '^src/engine/(commands|services)/' },
    },
    {
      name: 'cluster-is-above-engine',
      comment: 'Servers that share a keyspace. Each runs an engine of its own.',
      severity: 'error',
      from: { path: '^src/cluster/' },
      to: {
        path: '^(src|crawler-example|examples|test|bench)/',
        pathNot: '^src/(cluster|engine|storage|api|core|telemetry)/',
      },
    },
    {
      name: 'one-place-puts-a-queue-together',
      comment: 'Everything else works with a queue that it is given.',
      severity: 'error',
      from: {
        path: '^(src|crawler-example|examples)/',
        pathNot: ['^src/(storage|cluster|audit|copy|testing)/', OPEN],
      },
      to: { path: '^src/storage/', pathNot: [PORT, ADDRESS, TABLES] },
    },
    {
      name: 'http-speaks-to-the-queue',
      comment: 'It does not know what the queue is made of.',
      severity: 'error',
      from: { path: '^src/http/' },
      to: {
        path: '^(src|crawler-example|examples|test|bench)/',
        pathNot: ['^src/(http|api|core|telemetry)/', HEAP_SIZE],
      },
    },
    ...Object.entries(HTTP_IMPORTS).map(([folder, allowed]) => ({
      name: `http-${folder}-imports-downwards`,
      severity: 'error',
      from: { path: `^src/http/${folder}/` },
      to: {
        path: '^src/http/[^/]+/',
        pathNot: `^src/http/(${[folder, ...allowed].join('|')})/`,
        dependencyTypesNot: ['type-only'],
      },
    })),
    {
      name: 'testing-drags-in-no-driver',
      comment: 'What users test with is the queue itself, on the store in memory.',
      severity: 'error',
      from: { path: '^src/testing/' },
      to: {
        path: ['^src/storage/(sqlite|cassandra)/', '/better-sqlite3/', '/cassandra-driver/', '^src/http/'],
        reachable: true,
      },
    },
    {
      name: 'client-reaches-http-only',
      comment:
        'A client works over the network, or with a queue that it is given. Of the server it shares types, core, and the table of operations with its schemas.',
      severity: 'error',
      from: { path: '^src/client/' },
      to: {
        path: '^(src|crawler-example|examples)/',
        pathNot: ['^src/(client|core|telemetry|api/(operations|schemas))/', '^src/api/event-loop-yielder\\.ts$'],
        dependencyTypesNot: ['type-only'],
      },
    },
    {
      name: 'dashboard-is-a-client',
      comment: 'The dashboard speaks to a server over HTTP. It shares types and core.',
      severity: 'error',
      from: { path: '^src/dashboard/' },
      to: {
        path: '^(src|crawler-example)/',
        pathNot: ['^src/(dashboard|core)/'],
        dependencyTypesNot: ['type-only'],
      },
    },
    {
      name: 'client-needs-no-packages',
      comment:
        'Whoever uses the client alone loads Node, the client, and the API of OpenTelemetry, which does nothing by itself.',
      severity: 'error',
      from: { path: '^src/(client|telemetry)/' },
      to: { dependencyTypesNot: ['type-only', 'core', 'local'], pathNot: '/@opentelemetry/api/' },
    },
    {
      name: 'ingest-is-a-client',
      comment: 'Ingestion, the outbox and threads are users of the queue: they share the client, and types.',
      severity: 'error',
      from: { path: '^src/(ingest|outbox|threads|transaction)/' },
      to: {
        path: '^(src|crawler-example|examples)/',
        pathNot: '^src/($1|client|core|telemetry|transaction)/',
        dependencyTypesNot: ['type-only'],
      },
    },
    {
      name: 'telemetry-stands-alone',
      comment: 'What spans have in common, for the queue, the server and the client.',
      severity: 'error',
      from: { path: '^src/telemetry/' },
      to: { path: '^(src|crawler-example)/', pathNot: '^src/(telemetry|core)/' },
    },
    {
      name: 'example-uses-the-package',
      comment:
        'The crawler and the examples are users like any other: they reach the queue by what the package exports, or over HTTP.',
      severity: 'error',
      from: { path: '^(crawler-example|examples)/' },
      to: { path: '^(src|test|bench)/', pathNot: '^src/[a-z/-]*index\\.ts$' },
    },
    {
      name: 'src-stands-alone',
      severity: 'error',
      from: { path: '^src/' },
      to: { path: '^(crawler-example|examples|test|bench|dist)/' },
    },
    {
      name: 'src-needs-no-dev-packages',
      comment: 'What src imports has to be there after `npm install ebbmark`. The dashboard is bundled.',
      severity: 'error',
      from: { path: '^src/', pathNot: '^src/dashboard/' },
      to: { dependencyTypes: ['npm-dev', 'npm-no-pkg', 'npm-unknown'], dependencyTypesNot: ['type-only', 'npm-peer'] },
    },
    {
      name: 'peers-are-loaded-on-demand',
      comment: 'A peer dependency is optional, so only the code that needs it may load it.',
      severity: 'error',
      from: { path: '^src/' },
      to: { dependencyTypes: ['npm-peer'], dependencyTypesNot: ['type-only', 'dynamic-import'] },
    },
  ],
  options: {
    doNotFollow: { path: NOT_OURS },
    exclude: {
      path: [
        // They have packages of their own.
        '^(examples/frameworks|bench/peers/(queues|node_modules))/',
        // It runs in a thread without a TypeScript loader, so it imports the build, which may not exist yet.
        '^test/client/support/isolated-handler\\.mjs$',
      ],
    },
    tsPreCompilationDeps: true,
    tsConfig: { fileName: 'tsconfig.json' },
    enhancedResolveOptions: { exportsFields: ['exports'], conditionNames: ['import', 'node', 'types'] },
    cache: { folder: 'node_modules/.cache/dependency-cruiser', strategy: 'content' },
  },
};
