/**
 * A rank tree is a search tree that is sorted by name. Among the items whose names start with a prefix, it finds those
 * with the lowest ranks.
 *
 * It is an AVL tree (Knuth, «The Art of Computer Programming», vol. 3, 6.2.3), so its depth is logarithmic whichever
 * names callers choose (Q10). Each node also stores the lowest rank in its subtree, so a best-first search visits only
 * the paths to its results.
 */
import TinyQueue from 'tinyqueue';

export interface Named {
  readonly name: string;
}

interface Node<T> {
  readonly item: T;
  /** A search returns the items with the lowest ranks first. */
  readonly rank: number;
  /** The number of nodes on the longest path from this node down to a leaf. */
  height: number;
  lowestRank: number;
  left: Node<T> | null;
  right: Node<T> | null;
}

export class RankTree<T extends Named> {
  root: Node<T> | null = null;

  /** Adds an item. The tree must not contain an item of the same name. */
  add(item: T, rank: number): void {
    this.root = insert(this.root, { item, rank, height: 1, lowestRank: rank, left: null, right: null });
  }

  /** Removes an item, which must be in the tree. */
  delete(item: T): void {
    this.root = remove(this.root!, item);
  }
}

/** A single item, or a subtree that the search has not expanded yet. `item` is then the subtree's root. */
interface Candidate<T> {
  readonly rank: number;
  readonly item: T;
  readonly subtree: Node<T> | null;
}

const byRank = (a: Candidate<unknown>, b: Candidate<unknown>): number => a.rank - b.rank;

/** One search: add ranges of trees and single items, and then call `lowest`. */
export class RankSearch<T extends Named> {
  readonly #candidates = new TinyQueue<Candidate<T>>([], byRank);

  add(item: T, rank: number): void {
    this.#candidates.push({ rank, item, subtree: null });
  }

  /** Adds all items of a tree whose names begin with a prefix. */
  addRange({ root }: RankTree<T>, prefix: string): void {
    if (prefix === '') {
      this.#addSubtree(root);
      return;
    }
    let top = root;
    while (top !== null && !top.item.name.startsWith(prefix)) top = top.item.name < prefix ? top.right : top.left;
    if (top === null) return;
    this.add(top.item, top.rank);
    this.#addEdge(top.left, prefix, 'left', 'right');
    this.#addEdge(top.right, prefix, 'right', 'left');
  }

  /** Returns at most `count` distinct items, the lowest rank first. */
  lowest(count: number): T[] {
    const found = new Set<T>();
    while (found.size < count) {
      const next = this.#candidates.pop();
      if (next === undefined) break;
      if (next.subtree === null) {
        found.add(next.item);
        continue;
      }
      this.add(next.item, next.subtree.rank);
      this.#addSubtree(next.subtree.left);
      this.#addSubtree(next.subtree.right);
    }
    return [...found];
  }

  /**
   * Adds all nodes under `from` whose names start with `prefix`. `from` is the `outer` child of a matching node.
   * - If a node matches, adds the node and its whole `inner` subtree, and goes on to the `outer` child. The `inner`
   *   names sort between this node and a matching ancestor, so they match too.
   * - Otherwise goes on to the `inner` child, because only that side can hold matches.
   * @param outer `left` walks to the first matching name, `right` to the last
   */
  #addEdge(from: Node<T> | null, prefix: string, outer: 'left' | 'right', inner: 'left' | 'right'): void {
    for (let node = from; node !== null;) {
      const isInside = node.item.name.startsWith(prefix);
      if (isInside) {
        this.add(node.item, node.rank);
        this.#addSubtree(node[inner]);
      }
      node = node[isInside ? outer : inner];
    }
  }

  #addSubtree(subtree: Node<T> | null): void {
    if (subtree !== null) this.#candidates.push({ rank: subtree.lowestRank, item: subtree.item, subtree });
  }
}

/** Inserts a node into a subtree, and returns the subtree's new root. */
function insert<T extends Named>(root: Node<T> | null, node: Node<T>): Node<T> {
  if (root === null) return node;
  if (node.item.name < root.item.name) return rebalance(root, insert(root.left, node), root.right);
  return rebalance(root, root.left, insert(root.right, node));
}

/** Removes an item from a subtree, and returns the subtree's new root. */
function remove<T extends Named>(root: Node<T>, item: T): Node<T> | null {
  const { left, right } = root;
  if (item.name < root.item.name) return rebalance(root, remove(left!, item), right);
  if (item !== root.item) return rebalance(root, left, remove(right!, item));
  if (left === null || right === null) return left ?? right;
  let successor = right;
  while (successor.left !== null) successor = successor.left;
  return rebalance(successor, left, remove(right, successor.item));
}

const heightOf = (node: Node<unknown> | null): number => node?.height ?? 0;

/** Like `link`, but rotates if the heights of the children differ by two. Returns the subtree's new root. */
function rebalance<T>(node: Node<T>, left: Node<T> | null, right: Node<T> | null): Node<T> {
  if (left !== null && left.height > heightOf(right) + 1) {
    const { left: outer, right: inner } = left;
    if (inner === null || inner.height <= heightOf(outer)) return link(left, outer, link(node, inner, right));
    return link(inner, link(left, outer, inner.left), link(node, inner.right, right));
  }
  if (right !== null && right.height > heightOf(left) + 1) {
    const { right: outer, left: inner } = right;
    if (inner === null || inner.height <= heightOf(outer)) return link(right, link(node, left, inner), outer);
    return link(inner, link(node, left, inner.left), link(right, inner.right, outer));
  }
  return link(node, left, right);
}

/** Sets the children of a node, and recomputes its height and its lowest rank. */
function link<T>(node: Node<T>, left: Node<T> | null, right: Node<T> | null): Node<T> {
  let lowest = node.rank;
  if (left !== null && left.lowestRank < lowest) lowest = left.lowestRank;
  if (right !== null && right.lowestRank < lowest) lowest = right.lowestRank;
  node.left = left;
  node.right = right;
  node.height = 1 + Math.max(heightOf(left), heightOf(right));
  node.lowestRank = lowest;
  return node;
}
