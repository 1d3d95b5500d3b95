/** The settings for TLS, and for the login to Cassandra. */
import { one, optionalText, readSwitch } from './parsers.ts';

export const SECURITY_SETTINGS = {
  cassandraUser: optionalText({
    env: 'EBBMARK_CASSANDRA_USER',
    placeholder: 'name',
    about: 'User name for Cassandra. It needs a password: `EBBMARK_CASSANDRA_PASSWORD`, or a password file.',
    rule: 'a name',
    example: 'ebbmark',
  }),
  cassandraPassword: optionalText({
    env: 'EBBMARK_CASSANDRA_PASSWORD',
    flag: null,
    about: 'Password for Cassandra. It has no flag, because every user of a machine can read its command lines.',
    rule: 'a password',
    example: '…',
  }),
  cassandraPasswordFile: optionalText({
    env: 'EBBMARK_CASSANDRA_PASSWORD_FILE',
    placeholder: 'path',
    about: 'File that holds the password for Cassandra.',
    rule: 'a path',
    example: '/run/secrets/cassandra',
  }),
  cassandraTlsCa: optionalText({
    env: 'EBBMARK_CASSANDRA_TLS_CA',
    placeholder: 'path',
    about:
      'CA certificates (PEM) for the certificates of Cassandra’s nodes. If set, connections to them are encrypted.',
    rule: 'a path',
    example: '/etc/ebbmark/ca.crt',
  }),
  cassandraTlsCert: optionalText({
    env: 'EBBMARK_CASSANDRA_TLS_CERT',
    placeholder: 'path',
    about: 'Client certificate (PEM) for nodes that ask for one. It needs its key.',
    rule: 'a path',
    example: '/etc/ebbmark/client.crt',
  }),
  cassandraTlsKey: optionalText({
    env: 'EBBMARK_CASSANDRA_TLS_KEY',
    placeholder: 'path',
    about: 'Private key (PEM) of that client certificate.',
    rule: 'a path',
    example: '/etc/ebbmark/client.key',
  }),
  cassandraTlsVerifyHost: one<boolean>({
    env: 'EBBMARK_CASSANDRA_TLS_VERIFY_HOST',
    placeholder: 'on|off',
    fallback: 'on',
    about: 'Check that the certificate of a node names its address.',
    rule: 'on or off',
    example: 'on',
    read: readSwitch,
  }),
  tlsCert: optionalText({
    env: 'EBBMARK_TLS_CERT',
    placeholder: 'path',
    about:
      'Server certificate (PEM), followed by its intermediate certificates. If set, the port speaks only TLS, 1.2 or newer. SIGHUP makes the server read all its TLS files again.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/server.crt',
  }),
  tlsKey: optionalText({
    env: 'EBBMARK_TLS_KEY',
    placeholder: 'path',
    about: 'Private key (PEM) of the server certificate.',
    rule: 'a file of a private key (PEM)',
    example: '/etc/ebbmark/server.key',
  }),
  tlsKeyPassphrase: optionalText({
    env: 'EBBMARK_TLS_KEY_PASSPHRASE',
    flag: null,
    about:
      'Passphrase of that key, if it is encrypted. It has no flag, because every user of a machine can read its command lines.',
    rule: 'a passphrase',
    example: '…',
  }),
  tlsClientCa: optionalText({
    env: 'EBBMARK_TLS_CLIENT_CA',
    placeholder: 'path',
    about: 'CA certificates (PEM) for client certificates. If set, every connection must present one.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/clients-ca.crt',
  }),
  tlsCa: optionalText({
    env: 'EBBMARK_TLS_CA',
    placeholder: 'path',
    about:
      'CA certificates (PEM) for the certificates of servers that a command, or another server, calls. By default those that Node.js trusts.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/ca.crt',
  }),
  tlsClientCert: optionalText({
    env: 'EBBMARK_TLS_CLIENT_CERT',
    placeholder: 'path',
    about:
      'Client certificate (PEM) for servers that ask for one. By default a server presents its server certificate to other servers.',
    rule: 'a file of certificates (PEM)',
    example: '/etc/ebbmark/client.crt',
  }),
  tlsClientKey: optionalText({
    env: 'EBBMARK_TLS_CLIENT_KEY',
    placeholder: 'path',
    about: 'Private key (PEM) of the client certificate, not encrypted.',
    rule: 'a file of a private key (PEM)',
    example: '/etc/ebbmark/client.key',
  }),
} as const;
