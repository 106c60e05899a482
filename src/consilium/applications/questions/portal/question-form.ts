// The form that builds an inquiry. Its fields depend on the chosen study and kind of question.

import { nothing } from "lit";
import { type Choice, type Field, form, type FormValues, t } from "consilium-web/portal/parts/kit.ts";
import { budgetText, studyTitle } from "./common.ts";
import type { StudyColumn, Table } from "./types.ts";

const DEFAULT_COST = 50_000;

export interface NewInquiry {
  tables: string[];
  questions?: object[];
  cost?: number;
}

/** Tables can be queried together if they have the same study and mode. */
const groupOf = (table: Table): string => `${table.study.id}-${table.mode}`;
const choice = (value: string): Choice => ({ value, label: value });

function conditionFields({ name, type, values }: StudyColumn): Field[] {
  if (type === "number") {
    return ["from", "below"].map((end) => ({ name: `${end}:${name}`, type: "number", optional: true, label: t(`questions.${end}`, { name }) }));
  }
  const field = { name: `is:${name}`, optional: true, label: t("questions.is", { name }) };
  return [values.length ? { ...field, type: "select", choices: values.map(choice) } : { ...field, hint: t("questions.termsHint") }];
}

function condition({ name, type }: StudyColumn, values: FormValues): [string, unknown][] {
  if (type === "number") {
    const ends = ["from", "below"].filter((end) => values.text(`${end}:${name}`));
    return ends.length ? [[name, Object.fromEntries(ends.map((end) => [end, values.number(`${end}:${name}`)]))]] : [];
  }
  const terms = values.text(`is:${name}`).split(";").map((term) => term.trim()).filter(Boolean);
  return terms.length ? [[name, terms]] : [];
}

export class QuestionForm {
  #group = "";
  #kind = "count";
  #column = "";
  readonly #changed: () => void;

  constructor(changed: () => void) {
    this.#changed = changed;
  }

  render(all: Table[], institution: (id: string) => string, send: (body: NewInquiry, key: string) => Promise<void>): unknown {
    if (!all.length) return nothing;
    const groups = new Map(all.map((table) => [groupOf(table), table]));
    const first = groups.get(this.#group) ?? all[0];
    const tables = all.filter((table) => groupOf(table) === groupOf(first));
    const hint = (table: Table): string => (table.mode === "exact" ? t("questions.fixedList", { questions: table.study.questions.join("; ") }) : t("questions.anyQuestion"));
    const fields: Field[] = [
      { name: "study", type: "radios", label: t("questions.study"), value: groupOf(all[0]),
        choices: [...groups].map(([value, table]) => ({ value, label: studyTitle(table.study), hint: hint(table) })) },
      { name: "tables", type: "checkboxes", label: t("questions.institutions"), value: tables.map((table) => table.id),
        choices: tables.map((table) => ({ value: table.id, label: institution(table.owner), hint: budgetText(table) })) },
      ...(first.mode === "noisy" ? this.#questionFields(first.study.columns) : []),
    ];
    return form({
      fields, button: t("questions.send"),
      change: (values) => {
        [this.#group, this.#kind, this.#column] = [values.text("study"), values.text("kind") || "count", values.text("column")];
        this.#changed();
      },
      submit: (values, key) => {
        const asked = first.mode === "noisy" ? { questions: [this.#question(first.study.columns, values)], cost: values.number("cost") } : {};
        return send({ tables: values.list("tables"), ...asked }, key);
      },
    });
  }

  #questionFields(columns: StudyColumn[]): Field[] {
    const kinds = ["count", "histogram", "mean"].map((value) => ({ value, label: t(`questions.kind.${value}`) }));
    const fields: Field[] = [{ name: "kind", type: "radios", label: t("questions.kind"), value: "count", choices: kinds }];
    if (this.#kind !== "count") {
      const usable = columns.filter(({ type, values }) => type === "number" || (this.#kind === "histogram" && type === "category" && values.length));
      fields.push({ name: "column", type: "select", label: t("questions.column"), choices: usable.map(({ name }) => choice(name)) });
    }
    if (this.#needsStep(columns)) fields.push({ name: "step", type: "number", label: t("questions.step"), min: 0, value: 10 });
    return [
      ...fields,
      ...this.#conditionColumns(columns).flatMap(conditionFields),
      { name: "cost", type: "number", integer: true, min: 1, label: t("questions.cost"), hint: t("questions.costHint"), value: DEFAULT_COST },
    ];
  }

  #needsStep(columns: StudyColumn[]): boolean {
    return this.#kind === "histogram" && columns.some(({ name, type }) => name === this.#column && type === "number");
  }

  #conditionColumns(columns: StudyColumn[]): StudyColumn[] {
    return columns.filter(({ name }) => this.#kind !== "histogram" || name !== this.#column);
  }

  #question(columns: StudyColumn[], values: FormValues): object {
    const where = Object.fromEntries(this.#conditionColumns(columns).flatMap((column) => condition(column, values)));
    if (this.#kind === "count") return { count: where };
    return { [this.#kind]: this.#column, where, ...(this.#needsStep(columns) ? { step: values.number("step") } : {}) };
  }
}
