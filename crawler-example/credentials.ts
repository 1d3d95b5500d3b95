import type { OpenOptions } from '../src/index.ts';

/** Reads the credentials for Cassandra from the same variables as the server (docs/settings.md). */
export const credentialsOf = (env: NodeJS.ProcessEnv): NonNullable<OpenOptions['cassandra']> => ({
  ...(env.EBBMARK_CASSANDRA_USER && { user: env.EBBMARK_CASSANDRA_USER }),
  ...(env.EBBMARK_CASSANDRA_PASSWORD && { password: env.EBBMARK_CASSANDRA_PASSWORD }),
  ...(env.EBBMARK_CASSANDRA_PASSWORD_FILE && { passwordFile: env.EBBMARK_CASSANDRA_PASSWORD_FILE }),
  ...(env.EBBMARK_CASSANDRA_TLS_CA && { tlsCa: env.EBBMARK_CASSANDRA_TLS_CA }),
  ...(env.EBBMARK_CASSANDRA_TLS_CERT && { tlsCert: env.EBBMARK_CASSANDRA_TLS_CERT }),
  ...(env.EBBMARK_CASSANDRA_TLS_KEY && { tlsKey: env.EBBMARK_CASSANDRA_TLS_KEY }),
  ...(env.EBBMARK_CASSANDRA_TLS_VERIFY_HOST === 'off' && { tlsVerifyHost: false }),
});
