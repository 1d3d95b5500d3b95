/** Certificates for a client that connects with TLS, as PEM text. */
export interface TlsCredentials {
  /** The CA certificates that the client trusts. Default: those that Node trusts. */
  readonly ca?: string;
  /** The client's own certificate, followed by intermediate ones. The client sends it if a server asks for one. */
  readonly cert?: string;
  /** The private key of `cert`. */
  readonly key?: string;
}

/**
 * Credentials, or a function that returns the current ones. A function lets you renew certificates without a restart.
 */
export type TlsSource = TlsCredentials | (() => TlsCredentials);

export const currentTls = (source: TlsSource): TlsCredentials => (typeof source === 'function' ? source() : source);
