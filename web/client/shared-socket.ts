// Sends a page's small reads over one WebSocket. A patient's login makes about a hundred of them, and their answers repeat the same
// block header, which the socket's compression removes. If the socket fails, the caller repeats the read over HTTP.

interface Call {
  id: number;
  method: string;
}

/** Each of these methods may be sent twice, and its answer is usually small. */
const METHODS = new Set(["events.list", "institutions.ask", "letters.fetch", "node.genesis", "node.status", "patients.data", "receipt.get"]);
/** A node's default limit is 64 (`rpc.connection_in_flight_max`). */
const WAITING_MAX = 48;
/** A phone that changes its network is not told that a connection has ended, so a silent socket is closed. */
const SILENCE_MS = { idle: 5_000, waiting: 15_000 };
/** Some proxies refuse WebSockets. */
const PAUSE_AFTER_FAILURE_MS = 60_000;

const sockets = new Map<string, SharedSocket>();
let isEnabled = false;

class SharedSocket {
  /** The time from which another socket may replace this one. */
  replaceableMs = Infinity;
  readonly #socket: WebSocket;
  readonly #opened = Promise.withResolvers<unknown>();
  /** The messages that await an answer, by the ID of their first call. */
  readonly #waiting = new Map<number, (answer: unknown) => void>();
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(url: string) {
    this.#socket = new WebSocket(url.replace(/^http/, "ws"));
    this.#socket.addEventListener("open", this.#opened.resolve);
    this.#socket.addEventListener("close", () => this.#close());
    this.#socket.addEventListener("message", ({ data }) => this.#receive(data));
  }

  async ask(id: number, body: string): Promise<unknown> {
    if (this.replaceableMs < Infinity || this.#waiting.size >= WAITING_MAX) return undefined;
    void this.#opened.promise.then(() => this.#socket.readyState === WebSocket.OPEN && this.#socket.send(body));
    const answer = new Promise((resolve) => this.#waiting.set(id, resolve));
    if (this.#waiting.size === 1) this.#restartTimer();
    return answer;
  }

  #receive(text: string): void {
    try {
      const answer = JSON.parse(text);
      const { id } = [answer].flat().find((part) => this.#waiting.has(part.id));
      this.#waiting.get(id)?.(answer);
      this.#waiting.delete(id);
      this.#restartTimer();
    } catch {
      this.#close(); // The answer belongs to no call. HTTP reports the error.
    }
  }

  #restartTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#close(), SILENCE_MS[this.#waiting.size ? "waiting" : "idle"]);
  }

  #close(): void {
    this.replaceableMs = Math.min(this.replaceableMs, Date.now() + (this.#waiting.size ? PAUSE_AFTER_FAILURE_MS : 0));
    this.#socket.close();
    for (const resolve of this.#waiting.values()) resolve(undefined);
    this.#waiting.clear();
  }
}

/** Makes this page or worker use a shared socket from now on. */
export function shareSockets(): void {
  isEnabled = true;
}

/** Returns the node's answer to a call or a batch, or undefined if the caller must use HTTP or the signal has aborted. */
export async function askOverSocket(url: string, message: Call | Call[], signal: AbortSignal): Promise<unknown> {
  const calls = [message].flat();
  if (!isEnabled || signal.aborted || !navigator.onLine || !calls.every(({ method }) => METHODS.has(method))) return undefined;
  if ((sockets.get(url)?.replaceableMs ?? 0) <= Date.now()) sockets.set(url, new SharedSocket(url));
  const aborted = new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()));
  return Promise.race([sockets.get(url)?.ask(calls[0].id, JSON.stringify(message)), aborted]);
}
