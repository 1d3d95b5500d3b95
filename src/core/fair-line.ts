/**
 * A fair line is a queue in which tenants take turns (Q10). In a FIFO queue, a thousand items of one tenant would delay
 * all others.
 *
 * Items wait in a tree that follows the prefixes of their topics. The branches of each node take turns. So `shop/` gets
 * as many turns as `crawl/`, however many items wait below `crawl/`. A large item can cost its branches several turns,
 * as in deficit round robin (Shreedhar and Varghese, 1995).
 */
import { PREFIX_DEPTH } from './bounds.ts';

/** Whether the items below a prefix, such as `crawl/*`, must wait. */
type IsClosed = (prefix: string) => boolean;

/** An item's place in a line. */
export interface Place {
  /** Removes the item, which must still be waiting. */
  leave(): void;
}

/** A node of the tree, or an item at a leaf. Siblings form a linked list, in the order of their turns. */
class Node<T> implements Place {
  readonly part: string;
  readonly item: T | undefined;
  /** How many turns the item costs. */
  readonly turns: number;
  /** How many turns this branch must still skip, to pay for its last item. */
  #debt = 0;
  branches: Map<string, Node<T>> | null = null;
  first: Node<T> | null = null;
  #last: Node<T> | null = null;
  #parent: Node<T> | null = null;
  #previous: Node<T> | null = null;
  #next: Node<T> | null = null;

  constructor(part: string, item?: T, turns = 1) {
    this.part = part;
    this.turns = turns;
    this.item = item;
  }

  append(child: Node<T>): Node<T> {
    child.#parent = this;
    child.#previous = this.#last;
    child.#next = null;
    if (this.#last === null) this.first = child;
    else this.#last.#next = child;
    this.#last = child;
    return child;
  }

  leave(): void {
    const parent = this.#parent;
    if (parent === null) return;
    parent.#unlink(this);
    parent.branches?.delete(this.part);
    if (parent.first === null) parent.leave();
  }

  #unlink(child: Node<T>): void {
    if (child.#previous === null) this.first = child.#next;
    else child.#previous.#next = child.#next;
    if (child.#next === null) this.#last = child.#previous;
    else child.#next.#previous = child.#previous;
  }

  /**
   * Removes the leaf with the next item below this node. Each branch that had a turn moves to the back.
   * @returns undefined if `isClosed` holds back all items
   */
  take(isClosed?: IsClosed, prefix = ''): Node<T> | undefined {
    if (this.first === null) return this;
    for (let child = this.first; child.#debt > 0; child = this.first) {
      child.#debt = child.#next === null ? 0 : child.#debt - 1;
      this.#unlink(child);
      this.append(child);
    }
    for (let left = this.branches?.size ?? 1; left > 0; left--) {
      const child: Node<T> = this.first!;
      this.#unlink(child);
      const below = isClosed && `${prefix}${child.part}/`;
      const leaf = isClosed?.(`${below}*`) ? undefined : child.take(isClosed, below);
      if (child.first === null) this.branches?.delete(child.part);
      else this.append(child);
      if (leaf === undefined) continue;
      child.#debt = leaf.turns - 1;
      return leaf;
    }
    return undefined;
  }
}

/**
 * The key of the branch for topics directly below a prefix. No other branch can have this key: their keys are the parts
 * of a name between its slashes.
 */
const OWN_TOPICS = '/';
/** The key of the top-level branch for items that belong to no tenant. */
const NO_TENANT = '//';

export class FairLine<T> {
  readonly #root = new Node<T>('');

  get isEmpty(): boolean {
    return this.#root.first === null;
  }

  /**
   * @param name the topic or prefix that the item belongs to. Empty: it belongs to no tenant
   * @param turns how many turns the item costs, at least 1
   */
  add(name: string, item: T, turns = 1): Place {
    const path = name === '' ? [NO_TENANT] : name.split('/', PREFIX_DEPTH + 1).toSpliced(-1, 0, OWN_TOPICS);
    let node = this.#root;
    for (const part of path) {
      node.branches ??= new Map();
      if (!node.branches.has(part)) node.branches.set(part, node.append(new Node(part)));
      node = node.branches.get(part)!;
    }
    return node.append(new Node('', item, turns));
  }

  /** Removes the next item. The queue must not be empty. */
  take(): T {
    return this.#root.take()!.item!;
  }

  /** Like `take`, but skips the prefixes for which `isClosed` is true. @returns undefined if no other item waits */
  takeOutside(isClosed: IsClosed): T | undefined {
    return this.#root.take(isClosed)?.item;
  }
}

/**
 * Picks up to `count` items, round robin among tenants. So the tenants with the most items are the ones that are cut
 * off.
 */
export function inFairOrder<T>(items: readonly T[], nameOf: (item: T) => string, count: number): T[] {
  const line = new FairLine<T>();
  for (const item of items) line.add(nameOf(item), item);
  return Array.from({ length: Math.min(count, items.length) }, () => line.take());
}
