// A patient's images, which her own device decrypts and decodes. No server sees them.

import { downloadZip } from "client-zip";
import { Refused } from "../../client/refused.js";
import type { Json } from "../../clinical/elements.ts";
import { type Batch, batchesOf } from "../../clinical/imaging.ts";
import type { ChartSource } from "../records/source.ts";
import { ContentReader } from "./content-reader.ts";
import { localRenderer } from "./decoder.ts";
import type { Instance, StudyImages } from "./images.ts";

/** A file at the bytes from `offset` of its batch's concatenated records. Each but the last has `packBytes`. */
interface StoredInstance extends Instance {
  number?: number;
  position?: number;
  /** The UIDs that it rejects, if it is an archive's rejection note. */
  rejects?: string[];
  offset: number;
  size: number;
  content: string[];
  packBytes: number;
}

const INDEX_VERSION = 1;
const CONCURRENT_INDEXES_MAX = 8;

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

export async function walletImages(source: ChartSource, study: Json, signal: AbortSignal): Promise<StudyImages> {
  const batches = batchesOf(study);
  const reader = new ContentReader(source, [...batches.map(({ index }) => index), ...batches.flatMap(({ content }) => content)]);
  const byUid = new Map<string, StoredInstance>();
  for (let start = 0; start < batches.length; start += CONCURRENT_INDEXES_MAX) {
    signal.throwIfAborted();
    const indexes = await Promise.all(batches.slice(start, start + CONCURRENT_INDEXES_MAX).map((batch) => instancesOf(reader, batch)));
    for (const instance of indexes.flat()) byUid.set(instance.uid, instance);
  }
  for (const uid of [...byUid.values()].flatMap(({ rejects }) => rejects ?? [])) byUid.delete(uid);
  const fileName = (uid: string) => uid.replace(/[^\d.]|^\.+/g, "_");
  return {
    instances: [...byUid.values()].toSorted((a, b) => (a.number ?? 0) - (b.number ?? 0) || (a.position ?? 0) - (b.position ?? 0)),
    viewerUrl: "",
    render: localRenderer(({ uid }) => partsOf(reader, byUid.get(uid)!, signal), signal),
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
