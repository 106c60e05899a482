// The form for a new proposal. It first asks for the kind of change, and then shows the fields of that kind.

import { type Choice, type Field, form, type FormValues, InputError, t } from "../parts/kit.ts";
import { has } from "../parts/language.js";
import { nameIn, type Names } from "./fields.ts";

/** The choices on which other fields depend, by field name. */
export type Draft = Record<string, string>;

/** A vote that an application offers (gateway/workflows/oversight/direct_votes.py). Without choices, the operator uploads the file of `command`. */
export interface ApplicationVote {
  operation: string;
  choices: Record<string, string> | null;
  command: string;
}

export interface ProposalOptions {
  application_votes: ApplicationVote[];
  names: Names;
  /** The ids of the institutions that run validators. */
  voters: string[];
  /** The institution that runs each validator, by key. */
  validators: Record<string, string>;
  /** The form updates the draft, and then calls `changed`. */
  draft: Draft;
  changed: () => void;
  submit: (change: object, key: string) => Promise<void>;
}

/** One kind of proposal: its fields, and the request body that their values give. */
interface Kind {
  fields: (options: ProposalOptions) => Field[];
  change: (values: FormValues) => object | Promise<object>;
}

const SWITCHES = ["witness_required", "second_person", "emergency_summaries"];
const COUNTS = ["sensitive_threshold_min", "glass_alarm_count"];
const PERIODS = ["glass_ms_max", "review_ms", "glass_alarm_ms", "managed_consent_ms_max", "recovery_wait_ms", "summary_report_ms"];
const OTHER = "other";
const HOUR_MS = 60 * 60 * 1000;
const MIB = 2 ** 20;
const GIB = 2 ** 30;
const ROLES = ["author", "authority", "custodian", "issuer", "manager"];
const OPERATORS_MAX = 8;
const FILE_BYTES_MAX = 64 * 1024;
const DRAFT_FIELDS = ["kind", "setting", "institution", "renewer", "count"];

const yesOrNo = (name: string, label: string): Field => ({ name, label, type: "radios", choices: ["true", "false"].map((value) => ({ value, label: t(`console.${value}`) })) });
const hexOf = (values: FormValues, name: string): string => values.text(name).toLowerCase().replaceAll(" ", "");
const keysOf = (values: FormValues): string[] => values.text("kept").toLowerCase().split(/\s+/).filter(Boolean);
const institutionOf = (values: FormValues, name = "institution"): string => (values.text(name) === OTHER ? hexOf(values, `${name}-id`) : values.text(name));
const isKey = (text: string): boolean => /^[0-9a-f]{64}$/.test(text);
const numbersUpTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index + 1);

const keyField = (name: string, label: string, optional = false): Field =>
  ({ name, label, optional, validate: (values) => (isKey(hexOf(values, name)) ? undefined : t("propose.badKey")) });
const fileField = (command: string, name = "file", label = t("propose.file")): Field =>
  ({ name, label, type: "file", hint: t("propose.fileHint", { command }), maxBytes: FILE_BYTES_MAX });

/** Reads the named properties from the JSON file that a command has written. */
async function readFile(values: FormValues, properties: string[], name = "file"): Promise<object> {
  let contents: Record<string, unknown> | null = null;
  try {
    contents = JSON.parse((await values.file(name)?.text()) ?? "");
  } catch {
    // The check below reports a file that is not JSON.
  }
  if (properties.some((property) => contents?.[property] === undefined)) throw new InputError(t("propose.badFile"), name);
  return Object.fromEntries(properties.map((property) => [property, contents?.[property]]));
}

const readApplication = (values: FormValues): Promise<object> => readFile(values, ["key", "encryption_key", "author_point", "roles", "proof"]);
const fromFile = (command: string, properties: string[]): Kind => ({ fields: () => [fileField(command)], change: (values) => readFile(values, properties) });

function institutionFields({ names, voters, draft }: ProposalOptions, name = "institution"): Field[] {
  const choices: Choice[] = [...voters.map((value) => ({ value, label: nameIn(names, value) })), { value: OTHER, label: t("propose.other") }];
  const id: Field = { name: `${name}-id`, label: t("propose.id"),
    validate: (values) => (/^[0-9a-f]{32}$/.test(hexOf(values, `${name}-id`)) ? undefined : t("propose.badId")) };
  return [{ name, type: "select", label: t(`console.field.${name}`), choices }, ...(draft[name] === OTHER ? [id] : [])];
}

function settingFields(setting: string): Field[] {
  const choices = [...SWITCHES, ...COUNTS, ...PERIODS].map((value) => ({ value, label: t(`console.field.${value}`) }));
  const chosen: Field = { name: "setting", type: "select", label: t("propose.setting"), choices };
  if (!setting) return [chosen];
  if (SWITCHES.includes(setting)) return [chosen, yesOrNo("switch", t("propose.value"))];
  const isPeriod = PERIODS.includes(setting);
  return [chosen, { name: "value", type: "number", label: t(isPeriod ? "propose.hours" : "propose.value"), integer: !isPeriod, min: 0 }];
}

function changedSetting(values: FormValues): object {
  const setting = values.text("setting");
  const value = SWITCHES.includes(setting) ? values.text("switch") === "true" : Math.round(values.number("value") * (PERIODS.includes(setting) ? HOUR_MS : 1));
  return { settings: { [setting]: value } };
}

const operatorFields = (options: ProposalOptions): Field[] => [
  ...institutionFields(options),
  { name: "kept", type: "textarea", label: t("propose.kept"), optional: true, validate: (values) => (keysOf(values).every(isKey) ? undefined : t("propose.badKey")) },
  { name: "count", type: "select", label: t("propose.count"), hint: t("propose.countHint"),
    choices: [0, ...numbersUpTo(OPERATORS_MAX)].map((count) => ({ value: String(count), label: String(count) })) },
  ...numbersUpTo(Number(options.draft["count"] ?? 0)).map((position) => fileField("operators accept", `file-${position}`, t("propose.operatorFile", { position }))),
];

async function newOperators(values: FormValues): Promise<object> {
  const acceptances = await Promise.all(numbersUpTo(values.number("count")).map((position) => readFile(values, ["key", "proof"], `file-${position}`)));
  return { institution: institutionOf(values), operators: [...keysOf(values).map((key) => ({ key })), ...acceptances] };
}

const otherProvidersOf = (values: FormValues): string[] => values.text("other-providers").toLowerCase().split(/\s+/).filter(Boolean);

const sharingFields = ({ names, voters }: ProposalOptions): Field[] => [
  { name: "default", type: "radios", label: t("console.field.default"), choices: ["opt-in", "opt-out"].map((value) => ({ value, label: t(`propose.sharing.${value}`) })) },
  { name: "providers", type: "checkboxes", label: t("console.field.providers"), hint: t("propose.providersHint"), optional: true,
    choices: voters.map((value) => ({ value, label: nameIn(names, value) })) },
  { name: "other-providers", type: "textarea", label: t("propose.otherProviders"), hint: t("propose.otherProvidersHint"), optional: true,
    validate: (values) => (otherProvidersOf(values).every((id) => /^[0-9a-f]{32}$/.test(id)) ? undefined : t("propose.badId")) },
];

const aboutInstitution: Kind = { fields: (options) => institutionFields(options), change: (values) => ({ institution: institutionOf(values) }) };

/** The keys are the kinds of gateway/workflows/oversight/proposals.py. A test compares them with the ledger's contracts. */
const KINDS: Record<string, Kind> = {
  ChangeSettings: { fields: ({ draft }) => settingFields(draft["setting"] ?? ""), change: changedSetting },
  ChangeReplication: {
    fields: () => [{ name: "factor", type: "number", label: t("console.field.factor"), hint: t("propose.factorHint"), integer: true, min: 1, max: 16 }],
    change: (values) => ({ factor: values.number("factor") }),
  },
  ChangeResearch: {
    fields: () => [yesOrNo("switch", t("console.field.opt_out")),
      { name: "budget", type: "number", label: t("console.field.person_budget"), optional: true, integer: true, min: 1, max: 100_000_000 }],
    change: (values) => ({ opt_out: values.text("switch") === "true", person_budget: values.number("budget") || null }),
  },
  ChangeSharing: {
    fields: sharingFields,
    change: (values) => ({ default: values.text("default"), providers: [...values.list("providers"), ...otherProvidersOf(values)] }),
  },
  ChangeQuotas: {
    fields: () => ["member", "patient"].map((name) => ({ name, type: "number", label: t(`propose.quota.${name}`), min: 0 })),
    change: (values) => ({ member_bytes: Math.round(values.number("member") * MIB), patient_bytes: Math.round(values.number("patient") * MIB) }),
  },
  GrantAllowance: {
    fields: (options) => [...institutionFields(options), { name: "size", type: "number", label: t("propose.size"), min: 0, max: 1024 }],
    change: (values) => ({ institution: institutionOf(values), bytes: Math.round(values.number("size") * GIB) }),
  },
  SwitchRules: {
    fields: () => [{ name: "name", label: t("propose.contract"), hint: t("propose.contractHint"), maxLength: 32 },
      { name: "version", type: "number", label: t("console.field.version"), hint: t("propose.versionHint"), integer: true, min: 0 },
      { name: "day", type: "date", label: t("propose.day"), hint: t("propose.dayHint") }],
    change: (values) => ({ name: values.text("name"), version: values.number("version"), from_ms: Date.parse(`${values.text("day")}T00:00:00Z`) }),
  },
  Adopt: {
    fields: () => [{ name: "name", label: t("propose.documentName") }, { ...keyField("document", t("propose.digest"), true), hint: t("propose.digestHint") }],
    change: (values) => ({ name: values.text("name"), document: hexOf(values, "document") || null }),
  },
  AdmitMember: {
    fields: () => [{ name: "name", label: t("propose.memberName"), maxLength: 64 }, fileField("governance apply"), keyField("validator", t("propose.nodeKey"), true)],
    change: async (values) => ({ name: values.text("name"), application: await readApplication(values), validator: hexOf(values, "validator") || null }),
  },
  AdmitInstitution: { fields: () => [fileField("governance apply")], change: async (values) => ({ application: await readApplication(values) }) },
  ChangeRoles: {
    fields: (options) => [...institutionFields(options),
      { name: "roles", type: "checkboxes", label: t("console.field.roles"), optional: true, choices: ROLES.map((value) => ({ value, label: t(`propose.role.${value}`) })) }],
    change: (values) => ({ institution: institutionOf(values), roles: values.list("roles") }),
  },
  SuspendInstitution: aboutInstitution,
  ReinstateInstitution: aboutInstitution,
  AddValidator: {
    fields: (options) => [...institutionFields(options), keyField("node", t("propose.nodeKey"))],
    change: (values) => ({ institution: institutionOf(values), key: hexOf(values, "node") }),
  },
  RemoveValidator: {
    fields: ({ names, validators }) => [{ name: "key", type: "select", label: t("propose.validator"),
      choices: Object.entries(validators).map(([value, runner]) => ({ value, label: `${nameIn(names, runner)} (${value.slice(0, 8)})` })) }],
    change: (values) => ({ key: values.text("key") }),
  },
  ReplaceValidator: fromFile("node new-key --lost --out", ["institution", "old", "new", "proof"]),
  RenewKeys: {
    fields: (options) => [...institutionFields(options), ...institutionFields(options, "renewer")],
    change: (values) => ({ institution: institutionOf(values), renewer: institutionOf(values, "renewer") }),
  },
  RestoreKeys: fromFile("keys request-restoration", ["institution", "key", "encryption_key", "author_point", "proof"]),
  ReplaceOfflineKey: fromFile("keys offline sign", ["institution", "offline_key", "proof"]),
  ReplaceOperators: { fields: operatorFields, change: newOperators },
  StopWriting: {
    ...aboutInstitution,
    fields: (options) => institutionFields(options).map((field) => (field.type === "select" ? { ...field, hint: t("propose.stopHint") } : field)),
  },
};

export const operationTitle = (operation: string): string => (has(`requests.operation.${operation}`) ? t(`requests.operation.${operation}`) : operation);

function applicationKind({ operation, choices, command }: ApplicationVote): Kind {
  const field: Field = choices
    ? { name: "input", type: "select", label: t("votes.subject"), choices: Object.entries(choices).map(([value, label]) => ({ value, label })) }
    : { ...fileField(command, "input"), hint: t("propose.sharedFileHint", { command }) };
  return {
    fields: () => [field],
    change: async (values) => ({ kind: "ApplicationVote", operation, input: choices ? values.text("input") : await values.file("input")?.text() }),
  };
}

export function proposalForm(options: ProposalOptions): unknown {
  const { draft, application_votes: applicationVotes } = options;
  const kindsByName: Record<string, Kind> = { ...KINDS, ...Object.fromEntries(applicationVotes.map((vote) => [vote.operation, applicationKind(vote)])) };
  const kinds: Field = { name: "kind", type: "radios", label: t("propose.kind"), hint: t("propose.kindHint"),
    choices: Object.keys(kindsByName).map((value) => ({ value, label: value in KINDS ? t(`propose.kind.${value}`) : operationTitle(value) })) };
  return form({
    button: t("propose.submit"),
    fields: [kinds, ...(kindsByName[draft["kind"] ?? ""]?.fields(options) ?? [])],
    change: (values) => {
      for (const name of DRAFT_FIELDS) draft[name] = values.text(name);
      options.changed();
    },
    submit: async (values, key) => options.submit({ kind: values.text("kind"), ...(await kindsByName[values.text("kind")]?.change(values)) }, key),
  });
}
