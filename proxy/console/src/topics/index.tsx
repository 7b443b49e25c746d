// The pages of topics: #/topics and #/topics/TOPIC/TAB.
import { param } from "../frame/router";
import { onlyViews } from "../frame/session";
import type { PageProps } from "../kit";
import { TopicList } from "./TopicList";
import { TopicPage } from "./TopicPage";

export default function Topics({ path: [topic, given] }: PageProps) {
  const tab = given ?? (onlyViews(`Topic:${topic}`) && !param("message") ? "groups" : "messages");
  return topic ? <TopicPage key={topic} name={topic} tab={tab} /> : <TopicList />;
}
