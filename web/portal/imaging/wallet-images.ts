// A patient's images, which her own device decrypts and decodes. No server sees them.

import { downloadZip } from "client-zip";
import { Refused } from "../../client/refused.js";
import type { Json } from "../../clinical/elements.ts";
import { type Batch, batchesOf } from "../../clinical/imaging.ts";
import { started } from "../parts/work.js";
import type { ChartSource } from "../records/source.ts";
import type { FrameReply, FrameRequest } from "../workers/dicom.ts";
import { ContentReader } from "./content-reader.ts";
import type { Instance, StudyImages } from "./images.ts";

/** A file at the bytes from `offset` of its batch's concatenated records. Each but the last has `packBytes`. */
interface StoredInstance extends Instance {
  number?: number;
  offset: number;
  size: number;
  content: string[];
  packBytes: number;
}

const INDEX_VERSION = 1;
const CONCURRENT_INDEXES_MAX = 8;
/** The decoder needs a whole file in memory. A larger one can only be downloaded. */
const DECODED_BYTES_MAX = 512 * 1024 * 1024;
const DECODING_TIMEOUT_MS = 120_000;

async function instancesOf(reader: ContentReader, { index, content }: Batch): Promise<StoredInstance[]> {
  const { version, packBytes, instances } = JSON.parse(await (await reader.read(index)).text()) as { version: number; packBytes: number; instances: StoredInstance[] };
  if (version !== INDEX_VERSION) throw new Refused("sealing.wrong_version", `the index of this study has version ${version}`);
  return instances.map((instance) => Object.assign(instance, { content, packBytes }));
}

async function* partsOf(reader: ContentReader, { offset, size, content, packBytes }: StoredInstance, signal: AbortSignal): AsyncGenerator<Blob> {
  for (let position = offset; position < offset + size;) {
    signal.throwIfAborted();
    const start = position % packBytes;
    const part = (await reader.read(content[Math.floor(position / packBytes)])).slice(start, start + offset + size - position);
    if (!part.size) throw new Refused("sealing.damaged", "an image is shorter than its index says");
    position += part.size;
    yield part;
  }
}

function decode(worker: Worker, request: FrameRequest): Promise<FrameReply> {
  return new Promise((resolve, reject) => {
    const signal = AbortSignal.timeout(DECODING_TIMEOUT_MS);
    signal.addEventListener("abort", () => reject(new Refused("rpc.timeout", "workers/dicom.js")));
    worker.addEventListener("error", () => reject(new Refused("rpc.unreachable", "workers/dicom.js")), { signal });
    worker.addEventListener("message", ({ data }: MessageEvent<FrameReply>) => resolve(data), { signal, once: true });
    worker.postMessage(request, request.file ? [request.file] : []);
  });
}

export async function walletImages(source: ChartSource, study: Json, signal: AbortSignal): Promise<StudyImages> {
  const batches = batchesOf(study);
  const reader = new ContentReader(source, [...batches.map(({ index }) => index), ...batches.flatMap(({ content }) => content)]);
  const byUid = new Map<string, StoredInstance>();
  for (let start = 0; start < batches.length; start += CONCURRENT_INDEXES_MAX) {
    signal.throwIfAborted();
    const indexes = await Promise.all(batches.slice(start, start + CONCURRENT_INDEXES_MAX).map((batch) => instancesOf(reader, batch)));
    for (const instance of indexes.flat()) byUid.set(instance.uid, instance);
  }
  let worker: Worker | undefined;
  let decodedUid = "";
  const stopWorker = () => {
    worker?.terminate();
    [worker, decodedUid] = [undefined, ""];
  };
  signal.addEventListener("abort", stopWorker);
  const fileName = (uid: string) => uid.replace(/[^\d.]|^\.+/g, "_");
  return {
    instances: [...byUid.values()].toSorted((a, b) => (a.number ?? 0) - (b.number ?? 0)),
    viewerUrl: "",
    async render({ uid }, frame, window) {
      const instance = byUid.get(uid);
      if (!instance || instance.size > DECODED_BYTES_MAX) return null;
      const parts: Blob[] = [];
      if (uid !== decodedUid) for await (const part of partsOf(reader, instance, signal)) parts.push(part);
      const file = parts.length ? await new Blob(parts).arrayBuffer() : undefined;
      signal.throwIfAborted();
      decodedUid = uid;
      const reply = await decode(worker ??= started("dicom"), { file, frame, window }).catch((error: unknown) => {
        stopWorker(); // A late reply would be taken for the next image.
        throw error;
      });
      return "pixels" in reply ? createImageBitmap(new ImageData(new Uint8ClampedArray(reply.pixels), reply.width, reply.height)) : null;
    },
    archive: async () => downloadZip([...byUid.values()].map((instance) => {
      const parts = partsOf(reader, instance, signal);
      const input = new ReadableStream<Uint8Array>({
        async pull(controller) {
          const { done, value } = await parts.next();
          if (done) controller.close();
          else controller.enqueue(new Uint8Array(await value.arrayBuffer()));
        },
      }, { highWaterMark: 0 });
      return { name: `${fileName(instance.series)}/${fileName(instance.uid)}.dcm`, input };
    })),
  };
}
