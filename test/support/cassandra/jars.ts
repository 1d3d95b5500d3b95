/** Downloads Cassandra's jars with Maven into the user's cache, for machines with Java but without Docker. */
import { execFile } from 'node:child_process';
import { existsSync, globSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { cachedPath, jarsOf, works } from '../installed.ts';

const run = promisify(execFile);

export const CASSANDRA_VERSION = '5.0.9';
/** The newest Java that Cassandra 5.0 runs on. It is usually not the default one. */
const JAVA_MAJOR = 17;
/** Where Linux and macOS install `java`. */
const JDKS = ['/usr/lib/jvm/*/bin/java', '/Library/Java/JavaVirtualMachines/*/Contents/Home/bin/java'];

/** Why jars can't be used here, or null. */
export async function jarsFault(): Promise<string | null> {
  if ((await cassandraJava()) === null)
    return `Java ${JAVA_MAJOR} is not installed, or CASSANDRA_JAVA_HOME must name it`;
  if (existsSync(cachedPath(`cassandra-${CASSANDRA_VERSION}`))) return null;
  return (await works('mvn', '--version')) ? null : 'there is no mvn';
}

/** Finds a `java` for Cassandra: in CASSANDRA_JAVA_HOME, on the path, or among the installed JDKs. Null: there is none. */
export async function cassandraJava(): Promise<string | null> {
  const home = process.env.CASSANDRA_JAVA_HOME;
  for (const java of home ? [join(home, 'bin/java')] : ['java', ...globSync(JDKS)]) {
    const { stderr } = await run(java, ['-version']).catch(() => ({ stderr: '' }));
    if (Number(/version "(\d+)/.exec(stderr)?.[1]) === JAVA_MAJOR) return java;
  }
  return null;
}

/** Returns the directory of the jars. The first call downloads them (66 MB). */
export const cassandraJars = (): Promise<string> =>
  jarsOf('cassandra', 'org.apache.cassandra', 'cassandra-all', CASSANDRA_VERSION);
