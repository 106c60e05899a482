// How loud a microphone is: whoever waits sees that it works.

const LOOK_MS = 100;

/**
 * @param {MediaStreamTrack} track @param {(level: number) => void} told gets 0 to 1, some times in a second
 * @returns {() => void} what ends it
 */
export function levelOf(track, told) {
  const context = new AudioContext();
  const meter = context.createAnalyser();
  context.createMediaStreamSource(new MediaStream([track])).connect(meter);
  const waves = new Float32Array(meter.fftSize);
  const timer = setInterval(() => {
    meter.getFloatTimeDomainData(waves);
    told(Math.min(1, 4 * Math.sqrt(waves.reduce((sum, one) => sum + one * one, 0) / waves.length)));
  }, LOOK_MS);
  return () => {
    clearInterval(timer);
    context.close();
  };
}
