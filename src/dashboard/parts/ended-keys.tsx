import { useContext } from 'preact/hooks';
import { type ApiKey, endOf, isUsable, mayUse } from '../../core/api-key.ts';
import { path, serverNow } from '../api.ts';
import { useLive } from '../live.ts';
import { MeContext, useMay } from '../rights.ts';
import { to } from '../route.ts';
import { Ago } from './basics.tsx';

/** Lists expired and revoked keys that could consume the topic. They may explain why it has no workers. */
export function EndedKeys({ topic }: { readonly topic: string }) {
  const { requiresKeys, prefixes } = useContext(MeContext);
  const mayAsk = useMay('admin') && requiresKeys && prefixes === null;
  const { data } = useLive<{ readonly keys: readonly ApiKey[] }>(mayAsk ? path('admin', 'keys') : null, 60_000);
  const ended = data?.keys.filter(
    (key) =>
      !isUsable(key, serverNow()) &&
      key.roles.includes('consume') &&
      (key.prefixes === null || mayUse(key.prefixes, topic)),
  );
  return ended?.map((key) => (
    <p key={key.id}>
      The <a href={to(['keys'])}>key {key.name}</a> {key.revokedAt === null ? 'expired' : 'was revoked'}{' '}
      <Ago at={endOf(key)!} />. Does the worker use it?
    </p>
  ));
}
