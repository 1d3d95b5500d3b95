/** The report of an audit. */

/** The kind of a rule. `lost`: a server would not find some data. `disorder`: the data is inconsistent. */
export type RuleGroup = 'lost' | 'disorder';

/** The audit's rules by name. Each has its group, and a description of a violation. */
export type Rules = Readonly<Record<string, readonly [group: RuleGroup, about: string]>>;

/** One violation of a rule. All fields except `detail` identify it. */
export interface Fault<R extends string = string> {
  readonly rule: R;
  readonly topic: string;
  readonly tier: number | null;
  readonly id: number | null;
  readonly uid: string | null;
  /** The key of a message row, or the name of a schedule. */
  readonly key: string | null;
  readonly detail: string;
}

export interface Finding extends Fault {
  /** What the repair did. Null: nothing was repaired. */
  readonly did: string | null;
  /** The manual remedy, if a repair was requested but is not possible. */
  readonly left: string | null;
}

interface RuleReport {
  readonly rule: string;
  readonly group: RuleGroup;
  readonly about: string;
  readonly found: number;
  readonly repaired: number;
  readonly examples: readonly Finding[];
}

export interface AuditReport {
  readonly store: string;
  /** The number of task rows read, in any state. */
  readonly entries: number;
  /** The number of `message` rows read. */
  readonly messages: number;
  /**
   * The number of `message` rows that a repair has deleted, because a purge had freed their ids. Such rows do not count
   * as faults.
   */
  readonly deletedIds: number;
  /** The violated rules, in the order of their definition. */
  readonly rules: readonly RuleReport[];
  readonly found: number;
  readonly repaired: number;
}

const EXAMPLES = 5;

export class Findings {
  readonly #rules: Rules;
  readonly #examples: number;
  readonly #counted = new Map<string, { found: number; repaired: number; examples: Finding[] }>();

  /** @param examples the number of examples for each rule. Default: 5 */
  constructor(rules: Rules, examples = EXAMPLES) {
    this.#rules = rules;
    this.#examples = examples;
  }

  add(finding: Finding): void {
    let rule = this.#counted.get(finding.rule);
    if (rule === undefined) {
      rule = { found: 0, repaired: 0, examples: [] };
      this.#counted.set(finding.rule, rule);
    }
    rule.found++;
    if (finding.did !== null) rule.repaired++;
    if (rule.examples.length < this.#examples) rule.examples.push(finding);
  }

  report(): Pick<AuditReport, 'rules' | 'found' | 'repaired'> {
    const rules = Object.entries(this.#rules).flatMap(([rule, [group, about]]): RuleReport[] => {
      const counted = this.#counted.get(rule);
      return counted === undefined ? [] : [{ rule, group, about, ...counted }];
    });
    return {
      rules,
      found: rules.reduce((sum, { found }) => sum + found, 0),
      repaired: rules.reduce((sum, { repaired }) => sum + repaired, 0),
    };
  }
}
