// Draws a frame with the attributes that dcmjs-imaging ignores: an overlay, padding and a VOI table (DICOM PS3.3, C.7.5, C.9 and C.11).

import { WindowLevel, type DicomImage } from "dcmjs-imaging";

type Elements = Record<string, unknown>;
type Drawing = ReturnType<DicomImage["render"]>;

const WHITE = 255;
/** The library looks for an overlay's attributes by their tags, but its parser gives them these names. */
const OVERLAY_TAGS = { OverlayRows: "0010", OverlayColumns: "0011", NumberOfFramesInOverlay: "0015", OverlayType: "0040", OverlayOrigin: "0050",
  ImageFrameOrigin: "0051", OverlayBitsAllocated: "0100", OverlayBitPosition: "0102", OverlayData: "3000" };

const rescaled = (elements: Elements, stored: number): number => stored * Number(elements.RescaleSlope ?? 1) + Number(elements.RescaleIntercept ?? 0);

/** Returns the window that spans the values from `lowest` to `highest`. */
const spanning = (lowest: number, highest: number): WindowLevel => new WindowLevel(Math.abs(highest - lowest) + 1, (lowest + highest + 1) / 2);

function drawWithTable(image: DicomImage, frame: number, table: Elements): Drawing {
  const [, firstValue, bits] = table.LUTDescriptor as number[];
  const outputs = [table.LUTData].flat().flatMap((part) => (part instanceof ArrayBuffer ? [...new Uint16Array(part)] : Number(part)));
  const highest = outputs.reduce((first, second) => Math.max(first, second), 2 ** bits - 1);
  const drawing = image.render({ frame, windowLevel: spanning(firstValue, firstValue + outputs.length - 1) });
  const upright = (level: number) => (image.getElements().PhotometricInterpretation === "MONOCHROME1" ? WHITE - level : level);
  const pixels = new Uint8ClampedArray(drawing.pixels);
  for (let at = 0; at < pixels.length; at += 4) {
    const isGrey = pixels[at] === pixels[at + 1]; // An overlay has a colour.
    if (isGrey) pixels.fill(upright(outputs[Math.round(upright(pixels[at]) / WHITE * (outputs.length - 1))] / highest * WHITE), at, at + 3);
  }
  return drawing;
}

/** Returns the window that spans a frame's values, apart from those that only fill the space around the image. */
function windowWithoutPadding(image: DicomImage, frame: number): WindowLevel | undefined {
  const elements = image.getElements();
  // Devices often write a negative value as unsigned.
  const limits = [elements.PixelPaddingValue, elements.PixelPaddingRangeLimit ?? elements.PixelPaddingValue]
    .map((limit) => (elements.PixelRepresentation === 1 ? new Int16Array([Number(limit)])[0] : Number(limit)));
  const histogram = image.render({ frame, calculateHistograms: true }).histograms?.[0];
  if (!histogram) return undefined;
  const shown = Array.from({ length: histogram.getMaximum() - histogram.getMinimum() + 1 }, (_, offset) => histogram.getMinimum() + offset)
    .filter((stored) => histogram.get(stored) && (stored < Math.min(...limits) || stored > Math.max(...limits)));
  return shown.length ? spanning(rescaled(elements, shown[0]), rescaled(elements, shown[shown.length - 1])) : undefined;
}

/** Draws a frame in the given window, or else as its own attributes prescribe. */
export function draw(image: DicomImage, frame: number, window?: readonly [number, number]): Drawing {
  const elements = image.getElements();
  for (const [name, element] of Object.entries(OVERLAY_TAGS)) if (name in elements) elements[`6000${element}`] = elements[name];
  if (Array.isArray(elements.OverlayOrigin)) elements["60000050"] = [...elements.OverlayOrigin].reverse(); // The library expects the column first.
  const isGreyscale = String(elements.PhotometricInterpretation).startsWith("MONOCHROME") && Number(elements.BitsAllocated) <= 16;
  if (window || elements.WindowWidth || !isGreyscale) return image.render({ frame, windowLevel: window && new WindowLevel(...window) });
  const table = (elements.VOILUTSequence as Elements[] | undefined)?.[0];
  if (table?.LUTData && Array.isArray(table.LUTDescriptor)) return drawWithTable(image, frame, table);
  return image.render({ frame, windowLevel: typeof elements.PixelPaddingValue === "number" ? windowWithoutPadding(image, frame) : undefined });
}
