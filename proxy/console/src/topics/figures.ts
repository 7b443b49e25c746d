// The figures of a topic that are made from several fields.
import { format } from "../kit";
import type { Topic } from "./find";

export const sizeText = ({ bytes, bytesEstimated }: Topic) =>
  (bytes != null && bytesEstimated ? "≈\u00a0" : "") + format.bytes(bytes);

/** A delayed message counts from the time at which it was sent. */
export const lastReceivedMs = ({ lastStoredMs, lastDelayedMs }: Topic) =>
  Math.max(lastStoredMs ?? 0, lastDelayedMs ?? 0) || null;

/** A delayed message counts in both rates, at different times, so their sum would count it twice. */
export const receivedRate = ({ rate, delayedRate }: Topic) => (delayedRate ? Math.max(rate ?? 0, delayedRate) : rate);
