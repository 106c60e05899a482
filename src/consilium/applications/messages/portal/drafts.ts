// Keeps unsent messages and their attachments in this browser, encrypted, so that they survive a reload or a lost connection.

import { decrypt, encrypt } from "consilium-web/client/boxes.js";
import { tagged } from "consilium-web/client/hash.js";
import { sodium } from "consilium-web/client/sodium.js";
import { toHex } from "consilium-web/msgpack.js";

const DATABASE = "consilium-drafts";
const STORE = "drafts";
const KEPT_MS = 30 * 24 * 60 * 60 * 1000;
const NONCE_BYTES = 24;

export interface DraftFile {
  name: string;
  sha256: string;
  content: Uint8Array;
}

export interface Draft {
  /** The message's id, which makes a repeated attempt harmless. */
  id: string;
  values: Record<string, string>;
  files: DraftFile[];
  /** Whether the draft was sent as it is now, and no answer arrived. */
  isSubmitted: boolean;
}

interface Row {
  savedMs: number;
  nonce: Uint8Array;
  sealed: Uint8Array;
}

type StoredDraft = Omit<Draft, "files"> & { files: Omit<DraftFile, "content">[] };

const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
let connection: Promise<IDBDatabase> | undefined;

function connect(): Promise<IDBDatabase> {
  return (connection ??= new Promise((resolve, reject) => {
    const request = indexedDB.open(DATABASE, 1);
    request.addEventListener("upgradeneeded", () => request.result.createObjectStore(STORE).createIndex("savedMs", "savedMs"));
    request.addEventListener("success", () => resolve(request.result));
    request.addEventListener("error", () => reject(request.error));
  }));
}

/** Runs one transaction. IndexedDB commits transactions in the order in which they began. */
async function transact<Result>(act: (store: IDBObjectStore) => Result): Promise<Result> {
  const transaction = (await connect()).transaction(STORE, "readwrite");
  const result = act(transaction.objectStore(STORE));
  return new Promise((resolve, reject) => {
    transaction.addEventListener("complete", () => resolve(result));
    transaction.addEventListener("abort", () => reject(transaction.error));
  });
}

function deleteExpired(store: IDBObjectStore): void {
  const request = store.index("savedMs").getAllKeys(IDBKeyRange.upperBound(Date.now() - KEPT_MS));
  request.addEventListener("success", () => request.result.forEach((key) => store.delete(key)));
}

/** The place of one draft. Attachments have their own rows, so that typing does not write them again. */
export class DraftSlot {
  readonly #key: Uint8Array;
  /** Names the slot without revealing what it is for. */
  readonly id: string;

  /** `secret` belongs to the person who logged in, and `name` says what the draft is for. */
  constructor(secret: Uint8Array, name: string) {
    this.#key = tagged("consilium/draft-key/1", secret);
    this.id = toHex(tagged("consilium/draft-name/1", this.#key, utf8(name)));
  }

  async load(): Promise<Draft | null> {
    await transact(deleteExpired);
    const raw = await this.#get(this.id);
    if (!raw) return null;
    const draft: StoredDraft = JSON.parse(new TextDecoder().decode(raw));
    const files = await Promise.all(draft.files.map(async (file) => ({ ...file, content: await this.#get(this.#fileId(file)) })));
    return { ...draft, files: files.filter((file): file is DraftFile => Boolean(file.content)) };
  }

  async save(draft: Draft): Promise<void> {
    const stored: StoredDraft = { ...draft, files: draft.files.map(({ name, sha256 }) => ({ name, sha256 })) };
    await this.#put(this.id, utf8(JSON.stringify(stored)));
  }

  async saveFile(file: DraftFile): Promise<void> {
    await this.#put(this.#fileId(file), file.content);
  }

  async removeFile(file: DraftFile): Promise<void> {
    await transact((store) => store.delete(this.#fileId(file)));
  }

  async clear(): Promise<void> {
    await transact((store) => store.delete(IDBKeyRange.bound(this.id, `${this.id}~`)));
  }

  #fileId({ sha256 }: { sha256: string }): string {
    return `${this.id}/${toHex(tagged("consilium/draft-name/1", this.#key, utf8(sha256)))}`;
  }

  async #get(id: string): Promise<Uint8Array | undefined> {
    const row: Row | undefined = (await transact((store) => store.get(id))).result;
    return row && decrypt(this.#key, row.nonce, row.sealed, utf8(id));
  }

  async #put(id: string, content: Uint8Array): Promise<void> {
    const nonce = sodium.randombytes_buf(NONCE_BYTES);
    const row: Row = { savedMs: Date.now(), nonce, sealed: encrypt(this.#key, nonce, content, utf8(id)) };
    await transact((store) => store.put(row, id));
  }
}
