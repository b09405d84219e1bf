//! Reads the events of a step, and their timestamps.

use eigenshift_chain::{Chain, Error};
use eigenshift_engine_reads::event_log::FeedPager;
use eigenshift_engine_reads::feed::Feed;
use eigenshift_state::{Options, Page, Settings, Step};
use eigenshift_types::BlockRef;
use eigenshift_types::question::Position;
use futures::{StreamExt, stream};

const CONCURRENT_HEADERS: usize = 8;

/// The events of the latest step that has no result. A retry continues with them, so a slow endpoint only delays the step.
#[derive(Default)]
pub(super) struct Reading {
    options: Options,
    pager: FeedPager,
    page: Option<((Step, BlockRef), Page)>,
}

impl Reading {
    pub fn set_options(&mut self, options: Options) {
        self.pager.open_topics.clone_from(&options.open_topics);
        self.options = options;
    }

    pub fn finish(&mut self) {
        self.page = None;
    }

    #[eigenshift_env::boxed]
    pub async fn read<'a>(
        &'a mut self,
        chain: &'a dyn Chain,
        settings: &'a Settings,
        step: Step,
        asked_in: BlockRef,
    ) -> Result<&'a Page, Error> {
        let Self { options, pager, page } = self;
        page.take_if(|(known, _)| *known != (step, asked_in));
        let (_, page) = page.get_or_insert_with(|| {
            ((step, asked_in), Page::new(&step, asked_in.number, settings).with_options(options))
        });
        let feed = Feed { filters: settings.filters.clone(), ..Feed::default() };
        // Logs are read by block number. They belong to the signed parent hash only while it is canonical.
        let parent = BlockRef { number: asked_in.number.saturating_sub(1), hash: step.parentHash };
        if !chain.is_canonical(parent).await? {
            return Err(Error::UnknownBlock(parent.hash));
        }
        pager.bound = Some(parent);
        while let Some(unread) = page.unread() {
            let read = pager.read(chain, &feed, Position::start_of(*unread.start()), *unread.end()).await?;
            page.add(read.events.into_iter().map(|event| event.log), read.last_block);
        }
        // The reader of logs has checked that these hashes are those of the parent's ancestors.
        let requests: Vec<_> =
            page.missing_timestamps().into_iter().map(|block| read_timestamp(chain, block)).collect();
        let mut replies = stream::iter(requests).buffered(CONCURRENT_HEADERS);
        while let Some(reply) = replies.next().await {
            let (block, timestamp) = reply?;
            page.add_timestamp(block, timestamp);
        }
        Ok(&*page)
    }
}

async fn read_timestamp(chain: &dyn Chain, block: BlockRef) -> Result<(BlockRef, u64), Error> {
    let header = chain.header_by_hash(block.hash).await?.filter(|header| header.block == block);
    Ok((block, header.ok_or(Error::UnknownBlock(block.hash))?.timestamp))
}
