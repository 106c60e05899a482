// The responses of the routes under /apps/questions/.

export interface StudyColumn {
  name: string;
  type: "number" | "category" | "categories";
  values: string[];
  low: number | null;
  high: number | null;
  terms: string[];
}

export interface Study {
  id: string;
  title: string;
  columns: StudyColumn[];
  questions: string[];
  smallest: number;
  views: string[];
}

export interface ListedStudy {
  study: Study;
  publisher: string;
}

export interface Table {
  id: string;
  owner: string;
  study: Study;
  mode: "exact" | "noisy" | "secure";
  budget: number;
  budget_left: number;
  until_ms: number;
  is_own: boolean;
  may_ask: boolean;
}

export interface Site {
  table: Table;
  status: "waiting" | "committed" | "answered" | "refused" | "departed" | "silent" | "unopened";
  margin: number;
}

export interface Result {
  question: string;
  group: string;
  count: number | null;
  margin: number;
  institutions: number;
  withheld: string[];
  mean: number | null;
  mean_margin: number;
}

export interface Inquiry {
  id: string;
  asker: string;
  is_own: boolean;
  cost: number;
  commit_until_ms: number;
  until_ms: number;
  may_release: boolean;
  questions: string[];
  sites: Site[];
  results: Result[];
  error: string;
}

export interface ModelDefinition {
  model: string;
  outcome: string;
  terms: string[];
  title?: string;
}

export interface Coefficient {
  term: string;
  estimate: number;
  standard_error: number;
  low: number;
  high: number;
}

export interface Count {
  question: string;
  group: string;
  count: number | null;
}

export interface Findings {
  missing: { column: string; absent: number | null; out_of_range: number | null }[];
  persons: number | null;
  coefficients: Coefficient[];
  deviance: number | null;
  counts: Count[];
}

export interface Participant {
  owner: string;
  is_own: boolean;
  has_joined: boolean;
  is_awaited: boolean;
}

export interface Aggregation {
  id: string;
  asker: string;
  is_own: boolean;
  until_ms: number;
  status: "joining" | "running" | "completed" | "stopped" | "expired";
  round: number;
  participants: Participant[];
  study: Study | null;
  model: ModelDefinition | null;
  findings: Findings | null;
  reason: string | null;
  responsible: string | null;
  variables: string[];
  error: string;
}
