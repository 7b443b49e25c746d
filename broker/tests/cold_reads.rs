//! Cold data flow control: groups get old messages as fast as their thresholds say, and new ones at once.

use std::time::Duration;

use protocol::body::ColdDataFlowCtrInfo;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::json;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

use crate::consumer::{GROUP, TOPIC, pop_request, watch};
use crate::stage::{Stage, request};

const MESSAGES: i64 = 12;
const BODY_BYTES: usize = 10_000;

/// Every message is cold. A group gets one in 100 ms.
async fn stage() -> Stage {
    let keys = [
        ("coldDataFlowControlEnable", "true"),
        ("accessMessageInMemoryHotRatio", "0"),
        ("cgColdReadThreshold", "500000"),
    ];
    let stage = Stage::with(tempfile::tempdir().unwrap(), &keys).await;
    stage.topic(1).await;
    stage.send_all(0, (0..MESSAGES).map(|at| format!("{at:0BODY_BYTES$}"))).await;
    stage
}

impl Stage {
    async fn pull_as(&self, group: &str, offset: i64) -> Command<'static> {
        let pull = PullMessage::everything(group, TOPIC, 0, offset, 1);
        self.call(Command::request(11, &pull)).await
    }

    async fn tell(&self, code: RequestCode, text: &str) -> Command<'static> {
        self.call(request(code.to_wire(), Fields::default(), text.as_bytes())).await
    }

    async fn info(&self) -> ColdDataFlowCtrInfo {
        json::read(&self.tell(RequestCode::GetColdDataFlowCtrInfo, "").await.body).unwrap()
    }

    /// After one message, the group has to wait for a minute.
    async fn hold_back(&self, group: &str) {
        let set = self.tell(RequestCode::UpdateColdDataFlowCtrConfig, &format!("{group}=1")).await;
        assert_eq!(set.code, 0);
        assert_eq!(self.pull_as(group, 0).await.code, 0);
    }
}

#[tokio::test]
async fn pulls_and_pops_get_every_cold_message_but_no_faster_than_the_threshold() {
    let stage = stage().await;
    let started = clock::instant();
    let pulls = async {
        for offset in 0..MESSAGES {
            let pulled = stage.pull_as("pullers", offset).await;
            assert_eq!(pulled.fields.get("nextBeginOffset"), Some(&*(offset + 1).to_string()));
        }
        started.elapsed()
    };
    let pops = async {
        let pop = PopMessage { max_msg_nums: 1, poll_time: 20_000, ..pop_request() };
        for offset in 0..MESSAGES {
            assert_eq!(stage.pop(&pop).await[0].offset, offset);
        }
        started.elapsed()
    };
    for took in <[Duration; 2]>::from(tokio::join!(pulls, pops)) {
        // A pop that is not woken would wait for its 20 seconds.
        assert!((1..15).contains(&took.as_secs()), "{took:?}");
    }
    let info = stage.info().await;
    assert!(info.runtime_table.keys().eq(["pullers", GROUP]), "{info:?}");
    assert_eq!(info.cg_cold_read_threshold, 500_000);
    stage.end().await;
}

#[tokio::test]
async fn limited_pops_take_the_queues_in_turn() {
    let stage = stage().await;
    stage.topic(4).await;
    for queue_id in 1..4 {
        stage.send_all(queue_id, (0..MESSAGES).map(|_| "x".repeat(BODY_BYTES))).await;
    }
    let pop = PopMessage { max_msg_nums: 1, poll_time: 20_000, ..pop_request() };
    let mut given = [0; 4];
    for _ in 0..8 {
        given[stage.pop(&pop).await[0].queue_id as usize] += 1;
    }
    assert!(!given.contains(&0), "{given:?}");
    stage.end().await;
}

#[tokio::test]
async fn only_the_cold_messages_of_a_group_over_its_threshold_are_held_back() {
    let stage = stage().await;
    stage.hold_back(GROUP).await;
    let refused = stage.pull_as(GROUP, 1).await;
    assert_eq!(refused.code, ReplyCode::FlowControl.to_wire());
    assert!(refused.remark.unwrap().contains("cgColdReadThreshold"));
    assert!(stage.pop(&pop_request()).await.is_empty());
    let told = stage.call(Command::request(200_054, &watch(0))).await;
    assert_eq!(told.fields.get("hasMsg"), Some("false"));
    assert_eq!(stage.pull_as(GROUP, MESSAGES).await.code, ReplyCode::PullNotFound.to_wire());
    assert_eq!(stage.pull_as("others", 1).await.code, 0);
    for own in ["TOOLS_CONSUMER", "EVENTBRIDGE"] {
        stage.hold_back(own).await;
        assert_eq!(stage.pull_as(own, 1).await.code, 0, "{own}");
    }

    let off = "accessMessageInMemoryHotRatio=0\ncoldDataFlowControlEnable=false";
    for text in ["accessMessageInMemoryHotRatio=26", off] {
        assert_eq!(stage.tell(RequestCode::UpdateBrokerConfig, text).await.code, 0);
        assert_eq!(stage.pull_as(GROUP, 1).await.code, 0, "{text}");
    }
    stage.tell(RequestCode::UpdateBrokerConfig, "coldDataFlowControlEnable=true").await;
    assert!(stage.pop(&pop_request()).await.is_empty());
    assert_eq!(stage.tell(RequestCode::RemoveColdDataFlowCtrConfig, GROUP).await.code, 0);
    assert!(!stage.pop(&pop_request()).await.is_empty());
    stage.end().await;
}

#[tokio::test]
async fn thresholds_that_cannot_be_meant_are_refused_with_all_others_of_their_request() {
    let stage = Stage::new().await;
    let many: String = (0..10_001).map(|at| format!("g{at}=1\n")).collect();
    for (text, named) in
        [("a=1\nb=3m", "threshold of group b"), ("a=1\nb/c=1", "b/c"), (&many, "10000")]
    {
        let refused = stage.tell(RequestCode::UpdateColdDataFlowCtrConfig, text).await;
        assert!(refused.remark.as_ref().unwrap().contains(named), "{refused:?}");
    }
    let as_java_sends_it = stage.tell(RequestCode::UpdateColdDataFlowCtrConfig, "c=100\n").await;
    assert_eq!(as_java_sends_it.code, 0);
    assert_eq!(stage.info().await.config_table, [("c".to_owned(), 100)].into());
    stage.end().await;
}
