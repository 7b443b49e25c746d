// The state to which an editor's draft is saved.
import { ApiError, type RequestOptions, versionOf } from "../kit";

export type Condition = Pick<RequestOptions, "version" | "isNew">;

/**
 * Reads the object that the editor began with again, and returns the condition for saving over it. If it has been
 * deleted, the condition names its old version, so that the API reports the conflict.
 */
export async function reread<T extends object>(saved: T | undefined, load: () => Promise<T>) {
  const orNothing = (error: unknown) =>
    error instanceof ApiError && error.status === 404 ? undefined : Promise.reject(error);
  const current = saved && (await load().catch(orNothing));
  const condition: Condition = saved ? { version: versionOf(current ?? saved)?.tag } : { isNew: true };
  return { current, condition };
}

export const isTaken = (error: unknown) => error instanceof ApiError && error.code === "alreadyExists";
