// Shows each finding with its description, its evidence and one action.
import { CircleAlert, CircleCheck, TriangleAlert } from "lucide-preact";
import {
  Badge,
  Button,
  Card,
  Command,
  common,
  Freshness,
  format,
  href,
  Loaded,
  MissingBrokers,
  Page,
  type Schema,
  shell,
  shownName,
  useGet,
  withShownNames,
} from "../kit";
import { reportText, translated, withFullStop } from "../texts/reports";
import { findingTexts, t } from "./texts";

type Finding = Schema<"Finding">;
const { sentence } = format;
/** The overview shows this many findings in full, and counts the others. */
export const SHOWN = 5;
const ALL = href(["overview", "findings"]);

export function FindingsCard({ findings }: { findings: Schema<"Findings"> }) {
  const { items, total, passed } = findings;
  const title = (
    <>
      {t.attention} {total > 0 && <Badge>{format.count(total)}</Badge>}
    </>
  );
  const all = (
    <a class="link" href={ALL}>
      {t.passed(passed)}
    </a>
  );
  const more = (
    <a class="link" href={ALL}>
      {t.moreFindings(total - SHOWN)}
    </a>
  );
  return (
    <Card class="attention" title={title} actions={total > 0 && all} footer={total > SHOWN && more}>
      {total === 0 ? <Healthy passed={passed} /> : <FindingList findings={items.slice(0, SHOWN)} />}
    </Card>
  );
}

export function FindingsPage() {
  const query = useGet("/v1/findings");
  const parent = { label: common.pages.overview, href: href([]) };
  return (
    <Page
      title={t.findings}
      parent={parent}
      note={query.data && t.passed(query.data.passed)}
      actions={<Freshness query={query} />}
    >
      <MissingBrokers missing={query.data?.missing} />
      <Card>
        <Loaded query={query}>
          {({ items, passed }) =>
            items.length ? <FindingList findings={items} detailed /> : <Healthy passed={passed} />
          }
        </Loaded>
      </Card>
      <Command text="ferromq doctor" />
    </Page>
  );
}

function Healthy({ passed }: { passed: number }) {
  return (
    <div class="empty healthy">
      <CircleCheck class="icon" aria-hidden="true" />
      <div>
        <b>{t.healthy}</b>
        {passed > 0 && <p class="muted">{t.passed(passed)}</p>}
      </div>
    </div>
  );
}

function FindingList({ findings, detailed }: { findings: Finding[]; detailed?: boolean }) {
  return (
    <ul class="findings">
      {findings.map((finding) => {
        const problem = finding.severity === "problem";
        const Icon = problem ? CircleAlert : TriangleAlert;
        const [title = "", evidence] = sentences(finding).map(withShownNames);
        const [label, to] = actionOf(finding);
        return (
          <li key={`${finding.code} ${finding.subject}`} data-code={finding.code}>
            <Icon class={problem ? "icon bad" : "icon warn"} role="img" aria-label={t.severities[finding.severity]} />
            <div>
              <p>{emphasize(title, shownName(finding.action.name))}</p>
              <p class="muted small">{evidence}</p>
              {detailed && (
                <p class="small" translate={false}>
                  {withFullStop(reportText(finding.advice))}
                </p>
              )}
              {detailed && finding.action.command && <Command bare text={commandOf(finding)} />}
            </div>
            <Button compact href={to}>
              {label}
            </Button>
          </li>
        );
      })}
    </ul>
  );
}

/** Returns the title and the evidence. A newer server can send a code that the console does not know. */
function sentences({ code, values, subject, evidence }: Finding): readonly [string, string] {
  const plain = (name: string) => (Array.isArray(values[name]) ? values[name].join(", ") : String(values[name] ?? ""));
  const text = (name: string) =>
    plain(name).includes(" ") || code === "notChecked" ? translated(plain(name)) : plain(name);
  const known = code === "other" ? undefined : findingTexts[code];
  return (
    known?.(text, (name) => Number(values[name] ?? Number.NaN)) ?? [
      sentence(reportText(subject)),
      sentence(reportText(evidence)),
    ]
  );
}

/** The name of a group can contain characters that a shell needs in quotes. */
function commandOf({ action: { command, name } }: Finding): string {
  return shownName(name) === name ? command : command.replace(shell(name), () => shell(shownName(name)));
}

function emphasize(title: string, name: string) {
  const own = name.split("/").at(-1) ?? "";
  const words = title.split(" ");
  const at = words.lastIndexOf(own);
  if (at < 0) return title;
  return [[...words.slice(0, at), ""].join(" "), <b key="name">{own}</b>, ["", ...words.slice(at + 1)].join(" ")];
}

function actionOf({ code, action: { open, name } }: Finding): [label: string, href: string] {
  const dead = (kind: string): [string, string] => [t.redrive, href(["dead-letters"], { kind, name })];
  switch (open) {
    case "topic":
      return [t.inspect, href(["topics", name, "settings"])];
    case "group":
      return [code === "groupStuck" ? t.showIt : t.inspect, href(["groups", name])];
    case "rule":
      return [t.inspect, href(["rules", ...name.split("/")])];
    case "flow":
      return [t.inspect, href(["flows", name])];
    case "mirror":
      return [t.inspect, href(["mirrors", name, "overview"])];
    case "broker":
      return [t.inspect, href(["brokers", name])];
    case "groupDeadLetters":
      return dead("group");
    case "ruleDeadLetters":
      // The finding names a bus, not a rule. The page opens the rule with the newest dead letter.
      return [t.redrive, href(["dead-letters"], { only: "rule" })];
    case "flowDeadLetters":
      return dead("flow");
    default:
      return [t.inspect, href(["brokers"])];
  }
}
