// The numbers in the side bar. The overview provides them while it is open, which saves a request.
import { signal } from "@preact/signals";
import { format, type Schema } from "../kit";

export const overviewCounts = signal<Schema<"OverviewCounts"> | undefined>(undefined);

/** The number of objects of a page or of an entry of the menu, unless it is unknown or 0. */
export function shownCount(id: string): string | undefined {
  const counts = overviewCounts.value;
  const count = counts?.[(id === "dead-letters" ? "deadLetters" : id) as keyof typeof counts];
  if (!count) return undefined;
  return count < 10_000 ? format.count(count) : format.compact(count);
}
