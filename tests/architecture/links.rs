//! Checks that links in the manual point to existing files and headings. External links are not fetched.

use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use xtask::prepare::workspace;

use crate::test_targets::files;

#[derive(Default)]
struct Page {
    links: Vec<String>,
    anchors: Vec<String>,
}

impl Page {
    fn read(path: &Path) -> Self {
        let (mut page, mut heading) = (Self::default(), String::new());
        for event in Parser::new_ext(&fs::read_to_string(path).unwrap(), Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string())
                }
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading.push_str(&text),
                Event::End(TagEnd::Heading(_)) => page.anchors.push(anchor(&heading)),
                _ => {}
            }
        }
        page
    }
}

/// The anchor that GitHub gives to the first heading with this text.
fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

fn broken_links(page: &Path) -> Vec<String> {
    let works = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
        target.exists() && (anchor.is_empty() || Page::read(&target).anchors.iter().any(|known| known == anchor))
    };
    Page::read(page).links.into_iter().filter(|link| !link.contains("://") && !works(link)).collect()
}

fn children(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path())
}

fn pages(root: &Path) -> impl Iterator<Item = PathBuf> {
    files(&root.join("docs"), "md").into_iter().map(|(path, _)| path)
}

#[test]
fn all_links_lead_to_a_file_and_heading() {
    let root = workspace();
    let readmes = children(&root.join("crates")).chain([root.clone()]).map(|folder| folder.join("README.md"));
    let all = readmes.filter(|readme| readme.exists()).chain(pages(&root));
    let broken: Vec<_> = all.map(|page| (broken_links(&page), page)).filter(|(links, _)| !links.is_empty()).collect();
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn the_readme_links_to_every_page() {
    let root = workspace();
    let links = Page::read(&root.join("README.md")).links;
    for page in pages(&root) {
        assert!(links.iter().any(|link| root.join(link) == page), "README.md does not link to {}", page.display());
    }
}

#[test]
fn a_missing_file_or_heading_is_found() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("page.md");
    let text =
        "# Set `max_loss`!\n[a](#set-max_loss) [b](page.md#comment) ![c](gone.svg)\n```sh\n# comment\n[d](code)\n```";
    fs::write(&page, text).unwrap();
    assert_eq!(broken_links(&page), ["page.md#comment", "gone.svg"]);
}
