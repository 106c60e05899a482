// The form for a new proposal. It first asks for the kind of change, and then shows the fields of that kind.

import { type Choice, type Field, form, type FormValues, t } from "../parts/kit.ts";
import { nameIn, type Names } from "./fields.ts";

export interface ProposalOptions {
  names: Names;
  /** The ids of the institutions that run validators. */
  voters: string[];
  /** The institution that runs each validator, by key. */
  validators: Record<string, string>;
  /** The choices on which other fields depend. The form updates them, and then calls `changed`. */
  draft: Record<"kind" | "setting" | "institution", string>;
  changed: () => void;
  submit: (change: object, key: string) => Promise<void>;
}

const KINDS = ["ChangeSettings", "ChangeReplication", "ChangeResearch", "GrantAllowance", "SuspendInstitution", "ReinstateInstitution", "RemoveValidator"];
const SWITCHES = ["witness_required", "second_person", "emergency_summaries"];
const COUNTS = ["sensitive_threshold_min", "glass_alarm_count"];
const PERIODS = ["glass_ms_max", "review_ms", "glass_alarm_ms", "managed_consent_ms_max", "recovery_wait_ms", "summary_report_ms"];
const OTHER = "other";
const HOUR_MS = 60 * 60 * 1000;
const GIB = 2 ** 30;

const yesOrNo = (name: string, label: string): Field => ({ name, label, type: "radios", choices: ["true", "false"].map((value) => ({ value, label: t(`console.${value}`) })) });
const idOf = (values: FormValues): string => values.text("id").toLowerCase().replaceAll(" ", "");

function settingFields(setting: string): Field[] {
  const choices = [...SWITCHES, ...COUNTS, ...PERIODS].map((value) => ({ value, label: t(`console.field.${value}`) }));
  const chosen: Field = { name: "setting", type: "select", label: t("propose.setting"), choices };
  if (!setting) return [chosen];
  if (SWITCHES.includes(setting)) return [chosen, yesOrNo("switch", t("propose.value"))];
  const isPeriod = PERIODS.includes(setting);
  return [chosen, { name: "value", type: "number", label: t(isPeriod ? "propose.hours" : "propose.value"), integer: !isPeriod, min: 0 }];
}

function fieldsOf({ names, voters, validators, draft }: ProposalOptions): Field[] {
  const members: Choice[] = [...voters.map((value) => ({ value, label: nameIn(names, value) })), { value: OTHER, label: t("propose.other") }];
  const id: Field = { name: "id", label: t("propose.id"), validate: (values) => (/^[0-9a-f]{32}$/.test(idOf(values)) ? undefined : t("propose.badId")) };
  const institution: Field[] = [{ name: "institution", type: "select", label: t("console.field.institution"), choices: members }, ...(draft.institution === OTHER ? [id] : [])];
  switch (draft.kind) {
    case "ChangeSettings": return settingFields(draft.setting);
    case "ChangeReplication": return [{ name: "factor", type: "number", label: t("console.field.factor"), hint: t("propose.factorHint"), integer: true, min: 1, max: 16 }];
    case "ChangeResearch": return [yesOrNo("switch", t("console.field.opt_out"))];
    case "GrantAllowance": return [...institution, { name: "size", type: "number", label: t("propose.size"), min: 0, max: 1024 }];
    case "SuspendInstitution": case "ReinstateInstitution": return institution;
    case "RemoveValidator": return [{ name: "key", type: "select", label: t("propose.validator"),
      choices: Object.entries(validators).map(([value, runner]) => ({ value, label: `${nameIn(names, runner)} (${value.slice(0, 8)})` })) }];
    default: return [];
  }
}

function changeOf(kind: string, values: FormValues): object {
  const institution = values.text("institution") === OTHER ? idOf(values) : values.text("institution");
  const [setting, isOn] = [values.text("setting"), values.text("switch") === "true"];
  switch (kind) {
    case "ChangeSettings":
      return { settings: { [setting]: SWITCHES.includes(setting) ? isOn : Math.round(values.number("value") * (PERIODS.includes(setting) ? HOUR_MS : 1)) } };
    case "ChangeReplication": return { factor: values.number("factor") };
    case "ChangeResearch": return { opt_out: isOn };
    case "GrantAllowance": return { institution, bytes: Math.round(values.number("size") * GIB) };
    case "RemoveValidator": return { key: values.text("key") };
    default: return { institution };
  }
}

export function proposalForm(options: ProposalOptions): unknown {
  const { draft } = options;
  const kinds: Field = { name: "kind", type: "radios", label: t("propose.kind"), hint: t("propose.kindHint"),
    choices: KINDS.map((value) => ({ value, label: t(`propose.kind.${value}`) })) };
  return form({
    button: t("propose.submit"),
    fields: [kinds, ...fieldsOf(options)],
    change: (values) => {
      for (const name of ["kind", "setting", "institution"] as const) draft[name] = values.text(name);
      options.changed();
    },
    submit: (values, key) => options.submit({ kind: values.text("kind"), ...changeOf(values.text("kind"), values) }, key),
  });
}
