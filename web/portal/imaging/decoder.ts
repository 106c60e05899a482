// Draws DICOM files on the reader's device. The worker starts when the first image is needed.

import { Refused } from "../../client/refused.js";
import { started } from "../parts/work.js";
import type { FrameReply, FrameRequest } from "../workers/dicom.ts";
import type { Instance, StudyImages } from "./images.ts";

/** The decoder needs a whole file in memory. A larger one can only be downloaded. */
const DECODED_BYTES_MAX = 512 * 1024 * 1024;
const DECODING_TIMEOUT_MS = 120_000;

function decode(worker: Worker, request: FrameRequest): Promise<FrameReply> {
  return new Promise((resolve, reject) => {
    const signal = AbortSignal.timeout(DECODING_TIMEOUT_MS);
    signal.addEventListener("abort", () => reject(new Refused("rpc.timeout", "workers/dicom.js")));
    worker.addEventListener("error", () => reject(new Refused("rpc.unreachable", "workers/dicom.js")), { signal });
    worker.addEventListener("message", ({ data }: MessageEvent<FrameReply>) => resolve(data), { signal, once: true });
    worker.postMessage(request, request.file ? [request.file] : []);
  });
}

/** Returns a function that draws the files that `read` yields in parts. */
export function localRenderer(read: (instance: Instance) => AsyncIterable<Blob>, signal: AbortSignal): StudyImages["render"] {
  let worker: Worker | undefined;
  let decodedUid = "";
  const oversizedUids = new Set<string>();
  const stopWorker = () => {
    worker?.terminate();
    [worker, decodedUid] = [undefined, ""];
  };
  signal.addEventListener("abort", stopWorker);
  return async (instance, frame, window) => {
    if (oversizedUids.has(instance.uid) || (instance.size ?? 0) > DECODED_BYTES_MAX) return null;
    let file: ArrayBuffer | undefined;
    if (instance.uid !== decodedUid) {
      const parts: Blob[] = [];
      let sizeBytes = 0;
      for await (const part of read(instance)) {
        if ((sizeBytes += part.size) > DECODED_BYTES_MAX) {
          oversizedUids.add(instance.uid);
          return null;
        }
        parts.push(part);
      }
      file = await new Blob(parts).arrayBuffer();
    }
    signal.throwIfAborted();
    decodedUid = instance.uid;
    const reply = await decode(worker ??= started("dicom"), { file, frame, window }).catch((error: unknown) => {
      stopWorker(); // A late reply would be taken for the next image.
      throw error;
    });
    return "pixels" in reply ? createImageBitmap(new ImageData(new Uint8ClampedArray(reply.pixels), reply.width, reply.height)) : null;
  };
}
