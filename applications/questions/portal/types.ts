// The responses of the routes under /apps/questions/.

export interface StudyColumn {
  name: string;
  type: "number" | "category" | "categories";
  values: string[];
  low: number | null;
  high: number | null;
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
  mode: "exact" | "noisy";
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
