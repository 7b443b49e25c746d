// Makes a change apply to the state that the user saw. The API names that state in `ETag`, and checks it in `If-Match`.

/** The version of an object, and the route from which it was read. */
export interface Version {
  route: string;
  tag: string;
  /** The number of changes that this tab had made when the object was read. */
  ownChanges: number;
}

/** What the user has seen in one dialog. */
export interface Seen {
  /** The object with which the form began. */
  basis?: Version;
  /** The version of the last dry run of each request. */
  dryRuns: Map<string, string>;
  /** The user accepts another effect than the dry run had, as long as the object is the same. */
  acceptsAnyEffect?: boolean;
}

/** The version that every existing object has. */
export const ANY_VERSION = "*";

const versions = new WeakMap<object, Version>();
const dialogs: Seen[] = [];
let ownChanges = 0;

export const countOwnChange = () => void ownChanges++;

/** A page shows the result of its user's change only after a moment. That change is no conflict. */
export const basisOf = (version: Version | undefined) =>
  version && version.ownChanges < ownChanges ? { ...version, tag: ANY_VERSION } : version;

/** A route without its query and the names of its parameters. */
const shapeOf = (route: string) => route.replace(/\?.*|(?<=\{)\w+/g, "");

export const versionOf = (answer: object | undefined) => answer && versions.get(answer);

/** Remembers the version of an answer, or of a value that is made from one. */
export function withVersion<T>(answer: T, version: Version | undefined): T {
  if (version && typeof answer === "object" && answer !== null) versions.set(answer, version);
  return answer;
}

export function versionIn(route: string, response: Response): Version | undefined {
  const tag = response.headers.get("etag");
  return tag ? { route: shapeOf(route), tag, ownChanges } : undefined;
}

/** Applies `seen` to all changes until the returned function is called. Dialogs are modal, so the changes are theirs. */
export function expecting(seen: Seen): () => void {
  dialogs.push(seen);
  return () => void dialogs.splice(dialogs.indexOf(seen), 1);
}

export const isConfirming = () => dialogs.length > 0;

/** The value of `If-Match` for a change, and a function that must get its response. */
export function condition(method: string, route: string, url: URL, given: string | undefined) {
  const seen = method === "GET" ? undefined : dialogs.at(-1);
  const [key, isDryRun] = [`${method} ${url.pathname}`, url.searchParams.get("dryRun") === "true"];
  const previewed = isDryRun ? undefined : seen?.dryRuns.get(key);
  const basis = seen?.basis?.route === shapeOf(route) ? seen.basis.tag : undefined;
  return {
    // The parts after the first dot stand for the effects of the dry run.
    tag: (seen?.acceptsAnyEffect ? previewed?.replace(/\.[\w.]*/, "") : previewed) ?? given ?? basis,
    answered(response: Response) {
      const tag = response.headers.get("etag");
      if (isDryRun && tag) seen?.dryRuns.set(key, tag);
    },
  };
}
