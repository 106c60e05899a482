// The gateway's routes for reception's sharing panel (gateway/workflows/exchange/reception_routes.py).

export type Decision = "agreed" | "refused";

export interface Provider {
  name: string;
  state: "linked" | "doubtful" | "none" | "not-searched";
  time_ms: number | null;
  account?: string;
  linked_to?: string;
  /** Whether the provider has not answered the newest search yet. */
  is_outdated: boolean;
}

export interface Permit {
  reader: string;
  categories: string[];
  days: number;
}

export interface ActivePermit extends Omit<Permit, "days"> {
  form: string;
  until_ms: number;
}

export interface ChoiceRequest {
  form: string;
  decision: Decision;
  evidence: string;
  reference: string;
  keep_permits: boolean;
  sensitive?: Permit;
  /** The earlier forms whose permits she withdraws. */
  end_permits?: string[];
}

export interface RecordedForm extends Omit<ChoiceRequest, "sensitive"> {
  state: "pending" | "waiting" | "recorded" | "refused";
  chosen_ms: number;
  taken_by: string;
  sensitive?: { state: "granted" | "not-granted"; until_ms: number; error: string };
}

export interface SharingStatus {
  default: "opt-in" | "opt-out" | null;
  can_record: boolean;
  can_lift_refusal: boolean;
  choice: { decision: Decision; is_paused: boolean; recorded_by_name: string | null; chosen_ms: number | null } | null;
  forms: RecordedForm[];
  institution: string;
  provider_names: Record<string, string>;
  providers: Provider[];
  /** The linked providers at which a refusal stands, although she has agreed here. */
  still_refusing: string[];
  /** Whether a refusal reaches only the linked providers, because this institution is a Part 2 programme. */
  is_refusal_local: boolean;
  answers_left: number;
  permits: ActivePermit[];
  /** It is empty if the patient has her own keys, because only she can then sign a permit. */
  sensitive_categories: string[];
}
