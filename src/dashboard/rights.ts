/** What the caller's API key may do. Pages hide what the server would refuse. */
import { createContext } from 'preact';
import { useContext } from 'preact/hooks';
import type { Role } from '../core/api-key.ts';

export interface Me {
  readonly requiresKeys: boolean;
  readonly name: string | null;
  readonly roles: readonly Role[];
  readonly prefixes: readonly string[] | null;
}

/** A placeholder for the caller, until `/me` has answered. */
export const NOBODY: Me = { requiresKeys: false, name: null, roles: [], prefixes: null };
export const MeContext = createContext(NOBODY);

export const hasRole = (me: Me, ...roles: readonly Role[]): boolean => roles.some((role) => me.roles.includes(role));
export const useMay = (...roles: readonly Role[]): boolean => hasRole(useContext(MeContext), ...roles);

/** Whether the caller may see blockers, cursors and charts, and search across topics. */
export function useMayObserve(): boolean {
  const me = useContext(MeContext);
  return me === NOBODY || hasRole(me, 'observe', 'admin');
}

/** Whether the caller's key is valid for all topics with this prefix. */
export const useCoversPrefix = (prefix: string): boolean =>
  useContext(MeContext).prefixes?.some((one) => prefix.startsWith(one)) ?? true;
