/** Downloads Cassandra's jars with Maven into the user's cache, for machines with Java but without Docker. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { promisify } from 'node:util';
import { cachedPath, jarsOf, works } from '../installed.ts';

const run = promisify(execFile);

export const CASSANDRA_VERSION = '5.0.4';
/** The Java versions that Cassandra 5.0 supports. */
const JAVA_MAJORS = [11, 17];

/** Why jars can't be used here, or null. */
export async function jarsFault(): Promise<string | null> {
  const java = await majorOfJava();
  if (java === null) return 'there is no java';
  if (!JAVA_MAJORS.includes(java)) return `java is of version ${java}, not ${JAVA_MAJORS.join(' or ')}`;
  if (existsSync(cachedPath(`cassandra-${CASSANDRA_VERSION}`))) return null;
  return (await works('mvn', '--version')) ? null : 'there is no mvn';
}

async function majorOfJava(): Promise<number | null> {
  try {
    const { stderr } = await run('java', ['-version']);
    const major = /version "(\d+)/.exec(stderr)?.[1];
    return major === undefined ? null : Number(major);
  } catch {
    return null;
  }
}

/** Returns the directory of the jars. The first call downloads them (66 MB). */
export const cassandraJars = (): Promise<string> =>
  jarsOf('cassandra', 'org.apache.cassandra', 'cassandra-all', CASSANDRA_VERSION);
