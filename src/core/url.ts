/** The port of an http or https URL. `URL.port` itself is empty for the default port of the scheme. */
export const portOf = ({ port, protocol }: URL): number => Number(port || (protocol === 'https:' ? 443 : 80));
