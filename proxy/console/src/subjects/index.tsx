// The schema registry: the list at #/schemas, and a subject at #/schemas/SUBJECT.
import { Braces, Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import { BridgeOff } from "../editor/BridgeOff";
import {
  apiUrl,
  Button,
  CopyButton,
  common,
  Empty,
  get,
  ListCard,
  Page,
  type PageProps,
  param,
  session,
  usePagedList,
} from "../kit";
import { subjectColumns } from "./columns";
import { VersionDialog } from "./dialogs";
import { subjectHref, t } from "./model";
import { SubjectPage } from "./SubjectPage";

export default function Schemas({ path: [name] }: PageProps) {
  if (!session.value?.features.events) return <BridgeOff title={common.pages.schemas} />;
  return name ? <SubjectPage key={name} name={name} /> : <List />;
}

function List() {
  const list = usePagedList("subjects", (query, signal) => get("/v1/subjects", { query, signal }));
  const [creates, setCreates] = useState(false);
  const url = apiUrl("/v1/schema-registry");
  const create = (
    <Button kind="primary" icon={Plus} onClick={() => setCreates(true)}>
      {t.create}
    </Button>
  );
  const address = (
    <div class="row wrap end">
      <span class="muted">{t.url}</span>
      <span class="row">
        <code>{url}</code>
        <CopyButton text={url} />
      </span>
    </div>
  );
  return (
    <Page title={common.pages.schemas} actions={create}>
      <ListCard
        list={list}
        label={common.pages.schemas}
        columns={subjectColumns()}
        tools={address}
        rowKey={(it) => it.name}
        rowHref={(it) => subjectHref(it.name)}
        empty={
          <Empty icon={Braces} command="ferromq schema create --topic orders -f order.avsc">
            {t.none}
          </Empty>
        }
      />
      {creates && (
        <VersionDialog name={param("topic") && `${param("topic")}-value`} onClose={() => setCreates(false)} />
      )}
    </Page>
  );
}
