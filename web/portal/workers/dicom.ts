// Decodes DICOM images for imaging/decoder.ts. It keeps the last file, so that the page sends a file with many frames only once.

import "../imaging/quiet-console.ts";
import { DicomImage, NativePixelDecoder } from "dcmjs-imaging";
import { draw } from "../imaging/display-attributes.ts";

export interface FrameRequest {
  file?: ArrayBuffer;
  frame: number;
  /** The width and centre of the displayed range of values. The default is the file's own. */
  window?: readonly [number, number];
}

/** `pixels` has four bytes for each pixel. */
export type FrameReply = { width: number; height: number; pixels: ArrayBuffer } | { problem: string };

const UNCOMPRESSED = /^1\.2\.840\.10008\.1\.2(\.[12](\.99)?)?$/;

let image: DicomImage | undefined;

async function render({ file, frame, window }: FrameRequest): Promise<FrameReply> {
  if (file) {
    image = undefined; // A file that cannot be parsed must not show its predecessor.
    image = new DicomImage(file);
  }
  if (!image) return { problem: "The file could not be read." };
  if (!UNCOMPRESSED.test(image.getTransferSyntaxUid()) && !NativePixelDecoder.isInitialized()) await NativePixelDecoder.initializeAsync();
  const { width, height, pixels } = draw(image, frame, window);
  return { width, height, pixels };
}

addEventListener("message", async ({ data }: MessageEvent<FrameRequest>) => {
  const reply = await render(data).catch((error: unknown) => ({ problem: String(error) }));
  postMessage(reply, { transfer: "pixels" in reply ? [reply.pixels] : [] });
});
