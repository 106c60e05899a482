// Grants and lists consents for single genes, like client/gene_permissions.py.

import { grantConditional } from "consilium-web/client/conditional-consents.ts";
import type { consents } from "consilium-web/client/consents.js";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { conditionsOf } from "consilium-web/portal/export/conditions.ts";

const LABEL_PREFIX = "gene:";

export type Consent = NonNullable<Awaited<ReturnType<typeof consents>>[number]>;

export interface Permission {
  consent: Consent;
  /** Null if the condition is unavailable, or was encrypted for an earlier wallet. */
  genes: string[] | null;
}

export interface Grant {
  gene: string;
  /** The record with the gene's variants. The consent covers its compartments. */
  record: string;
  reader: string;
  purpose: string;
  untilMs: number | bigint;
}

/** Returns the active consents whose encrypted conditions name genes. */
export async function permissionsOf(session: Session, granted: Consent[]): Promise<Permission[]> {
  const conditional = granted.filter((one) => one.standing === "active" && one.effect === "permit" && one.provisions[0].conditional);
  const found = await Promise.all(conditional.map(async (consent) => {
    const { obligations } = await session.state("consent", consent.consent);
    const conditions = (await conditionsOf(session, consent.consent, obligations, consent.parent).catch((error: unknown) => {
      if (error instanceof Refused && ["vault.unknown", "sealing.wrong_key"].includes(error.code)) return null;
      throw error;
    })) as { labels: string[] | null }[] | null;
    if (!conditions) return { consent, genes: null };
    const labels = conditions.flatMap((one) => one.labels ?? []).filter((label) => label.startsWith(LABEL_PREFIX));
    return { consent, genes: labels.map((label) => label.slice(LABEL_PREFIX.length)) };
  }));
  return found.filter((one) => one.genes?.length !== 0);
}

/** Grants a consent for one gene. If too few custodians receive its condition, it revokes the consent and throws. */
export async function permitGene(session: Session, { gene, record, reader, purpose, untilMs }: Grant): Promise<string> {
  const { compartment, also, epoch: number } = await session.state("record", record);
  const provision = { effect: "permit", actors: [reader], purposes: [purpose], compartments: [compartment, ...also].toSorted(), not_after: untilMs };
  return grantConditional(session, await session.state("epoch", compartment, number), provision, { labels: [`${LABEL_PREFIX}${gene}`] });
}
