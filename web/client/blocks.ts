// What a patient's denials mean for a representative, from protocol version 7. The rules are those of `contracts/people/blocks.py`.

import type { Session } from "./session.js";
import { partyOf } from "./identities.ts";

export interface Provision {
  depth: number;
  effect: string;
  actors: string[] | null;
  purposes: string[] | null;
  compartments: string[] | null;
  not_before: number | bigint;
  not_after: number | bigint;
  conditional: boolean;
}

export interface Consent {
  patient: string;
  provisions: Provision[];
  granted_by: string;
  generation: number;
}

interface Upgrade {
  name: string;
  version: number;
  from_ms: number | bigint;
  is_due?: boolean;
  is_accepted?: boolean;
  is_equipped?: boolean;
}

export const EVERYBODY = "00".repeat(16);
const POWERS_VERSION_MIN = 7;
const REPRESENTATIVE_PURPOSE = "PATRQT";
/** The purposes that are part of a patient's request. */
const NARROWER_PURPOSES = ["FAMRQT", "PWATRNY", "SUPNWK"];

/** Returns whether the network has activated the stricter rules for representatives. */
export async function hasStrictPowers(session: Session): Promise<boolean> {
  const { value, timeMs } = await session.stateAt("rules");
  const upgrades: Upgrade[] = [...(value?.past ?? []), ...(value?.waiting ?? [])];
  const active = upgrades.filter((upgrade) =>
    upgrade.name === "shared" && upgrade.from_ms <= timeMs && (upgrade.is_due ?? (upgrade.is_accepted && upgrade.is_equipped)));
  return (active.at(-1)?.version ?? 0) >= POWERS_VERSION_MIN;
}

/** Returns whether a block that the patient signed suspends this guardian or delegate. */
export async function isBlocked(session: Session, person: string, patient: string): Promise<boolean> {
  const denials = (await denialsOf(session, person, patient)).filter((consent) => consent.granted_by === patient);
  if (!denials.length || !(await hasStrictPowers(session))) return false;
  const { value, timeMs } = await session.stateAt("patient", patient);
  const compartments: string[] = value?.compartments ?? [];
  const entries = await Promise.all(compartments.map((compartment) => session.state("compartment", compartment)));
  const general = compartments.filter((_, index) => entries[index].general);
  return denials.some((consent) => {
    const covering = consent.provisions.filter((provision) => provision.actors?.includes(person) && !provision.conditional &&
      provision.not_before <= timeMs && timeMs < provision.not_after && (provision.purposes?.includes(REPRESENTATIVE_PURPOSE) ?? true) &&
      (provision.compartments?.some((compartment) => general.includes(compartment)) ?? true));
    const deepest = Math.max(...covering.map((provision) => provision.depth));
    return covering.some((provision) => provision.effect === "deny" && provision.depth === deepest);
  });
}

/** Returns whether a consent's denials apply to a guardian. They do not if another private person, such as the other parent, signed them. */
export async function binds(session: Session, consent: Pick<Consent, "patient" | "granted_by">, guardian: string): Promise<boolean> {
  if ([consent.patient, guardian].includes(consent.granted_by) || !(await hasStrictPowers(session))) return true;
  return (await partyOf(session, consent.granted_by))?.kind === "institution";
}

/** Returns whether a denial stops this guardian from sharing with a relative or by link. */
export async function isRestricted(session: Session, guardian: string, patient: string): Promise<boolean> {
  const denials = await denialsOf(session, guardian, patient);
  if (!denials.length) return false;
  const [isStrict, { timeMs }] = await Promise.all([hasStrictPowers(session), session.stateAt("identity", patient)]);
  const concernsReading = ({ purposes }: Provision): boolean =>
    !isStrict || (purposes?.some((purpose) => purpose === REPRESENTATIVE_PURPOSE || NARROWER_PURPOSES.includes(purpose)) ?? true);
  const restricting = denials.filter(({ provisions }) => provisions.some((provision) =>
    deniesByName(provision, guardian) && timeMs < provision.not_after && concernsReading(provision)));
  return (await Promise.all(restricting.map((consent) => binds(session, consent, guardian)))).includes(true);
}

const deniesByName = (provision: Provision, person: string): boolean => provision.effect === "deny" && (provision.actors?.includes(person) ?? false);

/** Returns the unrevoked consents that deny a person by name. */
async function denialsOf(session: Session, person: string, patient: string): Promise<Consent[]> {
  const indexes = await Promise.all([person, EVERYBODY].map((party) => session.state("grants", patient, party)));
  const ids: string[] = indexes.flatMap((index) => index?.consents ?? []);
  const consents: Consent[] = await Promise.all(ids.map((id) => session.state("consent", id)));
  return consents.filter(({ provisions }) => provisions.some((provision) => deniesByName(provision, person)));
}
