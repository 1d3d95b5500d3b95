/** Draws the knobs of `src/core/knobs.ts` for a seed. */
import { KNOBS, type Knobs } from '../../../src/core/knobs.ts';
import type { Random } from '../random.ts';

/** The values that each knob can take besides its default. The compiler demands a row for each new knob. */
const SMALL: Readonly<Record<keyof Knobs, readonly number[]>> = {
  stepRows: [2, 5, 20],
  readAheadTasks: [1, 3, 20],
  frontTasks: [0, 5],
  openRanges: [2, 4],
  openRangeGap: [1, 3],
  retriesInPlace: [1, 5],
  timersPerTurn: [1, 2],
  cancelledTimers: [0, 3],
  evictionsPerTurn: [1, 2],
  nameChunk: [2, 4],
  scannerPageRows: [14, 30],
  indexPageTopics: [1, 2, 4],
  walkedTopics: [1, 2],
  admittedTopics: [0, 1],
  selections: [12, 30],
  exactCommits: [0, 1_000_000],
  timerRenewalMs: [500, 3_000],
  sharedPageRows: [1, 3],
  stepBytes: [1_000, 20_000],
  largeRowBytes: [100],
  readPoolBytes: [2_000, 50_000],
  decodingBytes: [500],
  leastReservedBytes: [100],
  smallContentBytes: [100],
  usualLoads: [0, 1],
  fewOpenTasks: [0, 2],
  prefetchedIds: [1, 2],
  topicsPerLease: [1, 2],
  skippedTopics: [2, 4],
  reportedTopics: [1, 2],
  backoffInPlaceMs: [10, 300],
  handedOverTopics: [2, 4],
  selectionBytes: [2_000],
  prioritySteps: [2],
  searchSteps: [2, 4],
  newcomers: [1, 3],
  roundSets: [1, 3],
  roundsPerSet: [1, 3],
  stepsPerPosition: [1, 2],
  awaitedTopics: [0, 2],
  backgroundTopics: [1, 2],
  timerPositionMs: [100, 1_000],
  timerPageRows: [1, 2],
  serviceBacklog: [1, 3],
  scannerReadsPerLog: [1, 2],
  listRows: [3, 20],
  searchRows: [5, 30],
  queryBytes: [1_000],
  queryReadRows: [1, 3],
  leasesPerStep: [1, 3],
  exactTopics: [0, 2],
  cachedResults: [1, 2],
  cachedResultTopics: [3, 10],
  segmentSize: [4, 8, 16, 48],
  timerPeriodMs: [60_000, 600_000],
  deletionsPerMarker: [1, 2],
  journalRecords: [2, 4, 16],
  journalPageRecords: [1, 3],
  recordBytes: [2_000, 20_000],
  largeBytes: [9, 100],
  largeInLargeRecordBytes: [9],
  writeAheadBytes: [100],
  chunkCharacters: [64, 256],
  writeBehindMs: [20, 200, 3_000],
  unwrittenBytes: [100_000],
  batchRows: [1, 3, 10],
  concurrentBatches: [4, 8],
  concurrentReads: [4, 8],
  pageRows: [2, 5],
  scanRows: [3, 20],
  readKeys: [1, 4],
  readTopics: [1, 2],
  leastReadRows: [2, 3],
  batchBytes: [65_536],
  clockSyncMs: [1_000],
  heartbeatMs: [500],
  shardPollMs: [500],
  pingMs: [500],
  bulkProbeMs: [200, 2_000],
  repollMs: [50],
  idleSelections: [0, 1],
  rotationBytes: [2_000],
  handoutLeases: [150],
  journalCleanerMs: [2_000, 10_000],
  peerPollMs: [300, 3_000],
  ownerWaitMs: [300, 2_000, 8_000],
  emptyPrefixMs: [1_000, 5_000],
  stepsPerSlice: [2, 5],
  skippedRows: [1, 3],
  prefixesPerStep: [2, 4],
  lookaheadRows: [2, 5],
  lookaheadTopics: [2, 3],
  pinnedBytes: [100_000, 1_000_000],
  slowLoadMs: [5, 100],
  concurrentRows: [20, 400],
  carriedBytes: [30_000, 100_000],
  fencedKeys: [1],
  formerServers: [1, 4],
};

/** Each knob with its first value in `SMALL`, which is usually the smallest. */
export const SMALLEST_KNOBS: Partial<Knobs> = Object.fromEntries(
  Object.entries(SMALL).map(([name, [first]]) => [name, first]),
);

const DEFAULTS = { ...KNOBS };

/** Draws small values for a random share of the knobs, from none to all. The other knobs keep their defaults. */
export function drawKnobs(random: Random): Partial<Knobs> {
  const share = random.pick([0, 0.3, 0.6, 1]);
  const drawn = Object.entries(SMALL).filter(() => random.chance(share));
  return Object.fromEntries(drawn.map(([name, values]) => [name, random.pick(values)]));
}

/** Sets these knobs, and all others to their defaults. */
export function setKnobs(knobs: Partial<Knobs> = {}): void {
  Object.assign(KNOBS, DEFAULTS, knobs);
}
