// What the viewer needs from the place that holds a study's images.

export interface Instance {
  series: string;
  uid: string;
  transferSyntax: string;
  /** The number of its images. A structured report or a PDF has none. */
  frames: number;
  /** The file's size in bytes, if it is known. */
  size?: number;
  /** The patient's directions at the image's right and bottom edge, such as "LP", if the file states them. */
  orientation?: string;
  /** "R" or "L" if it shows one of a pair of body parts. */
  laterality?: string;
}

/** The width and centre of the displayed range of values. */
export type DisplayWindow = readonly [number, number];

export interface StudyImages {
  /** The study's files, in viewing order. */
  instances: Instance[];
  /** The study's address in the institution's own viewer, or "". */
  viewerUrl: string;
  /** Returns one image, or null if its encoding cannot be displayed. Frames count from zero. Call it for one image at a time. */
  render(instance: Instance, frame: number, window?: DisplayWindow): Promise<ImageBitmap | null>;
  /** Returns the original files as a ZIP archive. */
  archive(): Promise<Response>;
}
