// The commands that are equivalent to a change of a user's permissions.
import { curl, ferromq } from "../kit";
import { type Entry, entryText } from "./Entries";

/** Returns the commands that turn the entries `before` into the entries `after`. */
export function policyCommands(user: string, before: Entry[], after: Entry[]): string[] {
  const resources = new Set(after.map(({ resource }) => resource));
  // `ferromq user` joins the entries of a resource, and does not write the default policy.
  if (resources.size < after.length || [...before, ...after].some((entry) => entry.default)) {
    return [curl("PUT", "/v1/users/{user}/policies", { path: { user }, body: { policies: after } })];
  }
  const [old, wanted] = [new Set(before.map(entryText)), new Set(after.map(entryText))];
  const revoked = new Set(before.filter((entry) => !wanted.has(entryText(entry))).map(({ resource }) => resource));
  const grants = after
    .filter((entry) => revoked.has(entry.resource) || !old.has(entryText(entry)))
    .map(({ allow, resource, actions, sourceIps }) =>
      ferromq(allow ? "user allow" : "user deny", [user, resource], {
        actions: actions.join(),
        "source-ip": sourceIps,
      }),
    );
  return revoked.size > 0 ? [ferromq("user revoke", [user, ...revoked]), ...grants] : grants;
}
