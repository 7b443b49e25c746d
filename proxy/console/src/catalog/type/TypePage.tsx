// The page of an event type or a tag.
import { BookOpen, Network, Split, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  ApiError,
  Button,
  Card,
  common,
  Empty,
  href,
  Loaded,
  Menu,
  MissingBrokers,
  Notice,
  Page,
  param,
  Tabs,
  useQuery,
} from "../../kit";
import { graphHref, listHref, typeHref } from "../links";
import {
  declarationsOff,
  declaring,
  isBus,
  loadType,
  nameOf,
  onChannel,
  type TypeDetail,
  type TypeName,
  typeLabel,
} from "../model";
import { ChannelLink, DeleteDeclaration, Name, parent, TypeLink, TypeState } from "../parts";
import { t } from "../texts";
import { About } from "./About";
import { Code } from "./Code";
import { Monitoring } from "./Monitoring";
import { Samples } from "./Samples";
import { SchemaTab } from "./SchemaTab";
import { Testing } from "./Testing";

const TABS = { about: About, schema: SchemaTab, samples: Samples, code: Code, test: Testing, monitoring: Monitoring };
type TabName = keyof typeof TABS;

export function TypePage(name: TypeName) {
  const query = useQuery(name, (signal) => loadType(name, signal));
  const ids = Object.keys(TABS) as TabName[];
  const current = ids.find((id) => id === param("tab")) ?? "about";
  const [detail, Tab] = [query.data, TABS[current]];
  const title = typeLabel(name.type);
  if (!detail) {
    const isUnknown = query.error instanceof ApiError && query.error.status === 404;
    const back = <Button href={listHref()}>{common.pages.catalog}</Button>;
    return (
      <Page title={title} parent={parent()}>
        <Card>
          {isUnknown ? (
            <Empty icon={BookOpen} action={back}>
              {t.noSuchType(title, name.channel)}
            </Empty>
          ) : (
            <Loaded query={query}>{() => null}</Loaded>
          )}
        </Card>
      </Page>
    );
  }
  const tabs = ids.map((id) => ({
    id,
    label: t.tabs[id],
    href: typeHref(name.channel, name.type, id === "about" ? undefined : id),
    ...(id === "schema" &&
      detail.differences.length > 0 && { badge: detail.differences.length, tone: "warn" as const }),
  }));
  const note = (
    <>
      <ChannelLink name={detail.channel} />
      {detail.summary && <Name>{` · ${detail.summary}`}</Name>}
    </>
  );
  return (
    <Page
      title={title}
      parent={parent()}
      badges={detail.state !== "active" && <TypeState state={detail.state} />}
      note={note}
      actions={<Actions detail={detail} />}
    >
      <Tabs current={current} tabs={tabs} />
      <MissingBrokers missing={detail.missing} />
      {detail.state === "deprecated" && <Deprecation detail={detail} />}
      <Loaded query={query}>{() => <Tab detail={detail} />}</Loaded>
    </Page>
  );
}

function Deprecation({ detail: { channel, declaration } }: { detail: TypeDetail }) {
  const { successor, sunset } = declaration ?? {};
  return (
    <Notice tone="warn">
      <p>
        {t.deprecation(sunset)} {successor && t.useInstead}{" "}
        {successor && <TypeLink channel={channel} type={successor} />}
      </p>
    </Notice>
  );
}

/** The rule editor with a filter for this type. For a plain topic, the editor offers to create its bus. */
function ruleHref({ channel, type, isEvent }: TypeDetail): string {
  const bus = nameOf(channel);
  const pattern = isEvent ? { type: [type] } : { tags: [type || { exists: false }] };
  return href(["rules", "new"], { bus, pattern: JSON.stringify(pattern) });
}

function Actions({ detail }: { detail: TypeDetail }) {
  const { channel, type, declaration } = detail;
  const [isDeleting, setDeleting] = useState(false);
  const canBeBus = isBus(channel) || /^[\w-]{1,64}$/.test(nameOf(channel));
  return (
    <>
      <Button icon={Network} href={graphHref(channel, type)}>
        {t.lists.graph}
      </Button>
      <Button
        kind="primary"
        icon={Split}
        href={ruleHref(detail)}
        needs={["Create", "Rule"]}
        disabled={declarationsOff() || (!canBeBus && t.needsBus)}
      >
        {t.makeRule}
      </Button>
      {declaration && (
        <Menu
          items={[
            { label: t.deleteDeclaration, icon: Trash2, ...declaring(channel), onClick: () => setDeleting(true) },
          ]}
        />
      )}
      {declaration && isDeleting && (
        <DeleteDeclaration
          list="types"
          name={type || channel}
          query={{ channel: declaration.channel, type }}
          needs={onChannel("Update", channel)}
          effect={t.deletesType(
            declaration.examples?.length ?? 0,
            isBus(declaration.channel) ? 0 : detail.versions.length,
          )}
          onClose={() => setDeleting(false)}
        />
      )}
    </>
  );
}
