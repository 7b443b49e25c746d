// Shows the sentences of servers in the current language. Their Chinese texts are in `proxy/notices`.
import { withShownNames } from "../api/names";
import { noticeOf } from "../api/notices";
import { language } from "../frame/preferences";

/** The English sentences that need other words when they stand by themselves on a page. */
const REWORDED: [RegExp, string][] = [
  [/^in (\S+) on (\S+), (.*)$/s, "consumers could no longer read these messages of $1 on $2: $3"],
  [/^unread messages in (\S+)$/, "consumers could no longer read the unread messages in $1"],
  [/^(kept .*); choose another with .*$/, "$1; choose another target"],
  [/^(kept .*) with --to-target .*$/, "$1"],
  [/^1 queues can be read$/, "1 queue can be read"],
  [/^1 delayed messages (.*)$/, "1 delayed message $1"],
  [/^1 dead letters (.*)$/, "1 dead letter $1"],
];

function reworded(sentence: string): string {
  const found = REWORDED.find(([pattern]) => pattern.test(sentence));
  return found ? sentence.replace(...found) : sentence;
}

/** A sentence of a server in the current language. One without a notice, such as a database's error, stays English. */
export function translated(sentence: string): string {
  const chinese = language.value === "zh" ? noticeOf(sentence)?.zh : undefined;
  // A server quotes the body of an error response after a colon, also if the body is empty.
  return withShownNames((chinese ?? reworded(sentence)).replace(/[:：]\s*$/, ""));
}

/** The same, with quotation marks instead of the backticks in which the server puts names. */
export const reportText = (sentence: string) => translated(sentence).replace(/`([^`\n]+)`/g, "“$1”");

/** Makes a whole sentence of a text in either language. */
export function withFullStop(text: string): string {
  const whole = text.charAt(0).toUpperCase() + text.slice(1);
  const isChinese = language.value === "zh" && /\p{Script=Han}/u.test(text);
  return /[.。!?]$/.test(whole) ? whole : whole + (isChinese ? "。" : ".");
}
