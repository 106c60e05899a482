// The values of model.py.

export const TEXT_CHARS_MAX = 2_000;
export const TITLE_CHARS_MAX = 100;
export const LINE_CHARS_MAX = 200;
export const FILES_MAX = 3;
export const FILES_BYTES_MAX = 10_000_000;
export const PIECE_BYTES = 1024 * 1024;

export interface Writer {
  id: string;
  capacity: "patient" | "guardian" | "delegate" | "staff";
  name: string;
}

export interface Attachment {
  name: string;
  media_type: string;
  size: number;
  sha256: string;
}

export interface Message {
  id: string;
  number: number;
  sent_ms: number;
  writer: Writer;
  text: string;
  attachments: Attachment[];
  filed_as: string;
}

export interface Opening {
  team: string;
  subject: string;
  medication: string;
  is_shared: boolean;
}

/** What both sides know about a thread. */
export interface ThreadBase extends Opening {
  id: string;
  representative: Writer | null;
  count: number;
  updated_ms: number;
  is_done: boolean;
}

export interface Tip {
  id: string;
  title: string;
  text: string;
  sent_ms: number;
  author: string;
  recipients: number;
}
