//! Tests of the web UI, and of the routes that it needs.

use super::*;

#[tokio::test]
async fn only_a_browser_is_sent_to_the_page() {
    for needs_token in [false, true] {
        let fixture = protected(None, |settings| settings.needs_token = needs_token);
        let browser = fixture.raw(asks("GET /", "accept: text/html,application/xhtml+xml,*/*;q=0.8\r\n")).await;
        assert!(browser.starts_with("HTTP/1.1 307") && browser.contains("location: ui\r\n"), "{browser}");
        let program = fixture.raw(asks("GET /", "accept: */*\r\n")).await;
        assert!(program.starts_with(if needs_token { "HTTP/1.1 401" } else { "HTTP/1.1 200" }), "{program}");
    }
}

#[tokio::test]
async fn the_files_of_the_page_need_no_token_and_have_a_strict_policy() {
    let fixture = protected(None, |settings| settings.needs_token = true);
    for (path, kind) in [
        ("/ui", "text/html; charset=utf-8"),
        ("/ui/app.js", "text/javascript; charset=utf-8"),
        ("/ui/style.css", "text/css; charset=utf-8"),
        ("/ui/icon.svg", "image/svg+xml"),
    ] {
        let reply = fixture.once(Request::get(path)).await.unwrap();
        assert_eq!((reply.status.as_u16(), reply.header("content-type")), (200, Some(kind)), "{path}");
        assert_eq!(reply.header("x-content-type-options"), Some("nosniff"), "{path}");
        let policy = reply.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{path}: {policy}");
        let tag = reply.header("etag").unwrap();
        let again = fixture.once(Request::get(path).header("if-none-match", tag)).await.unwrap();
        assert_eq!((again.status.as_u16(), again.body.len()), (304, 0), "{path}");
    }
    let missing = fixture.once(Request::get("/ui/other.js")).await.unwrap_err();
    assert_eq!(missing.code, Code::NotFound);
}

#[tokio::test]
async fn every_file_that_the_page_names_exists() {
    let fixture = fixture();
    let mut names = vec!["app.js".to_owned(), "style.css".to_owned(), "icon.svg".to_owned()];
    let mut place = 0;
    while let Some(name) = names.get(place).cloned() {
        let reply = fixture.once(Request::get(format!("/ui/{name}"))).await.unwrap();
        let text = String::from_utf8(reply.body.to_vec()).unwrap();
        for import in text.lines().filter_map(|line| line.split_once(" from \"./")?.1.strip_suffix("\";")) {
            if !names.iter().any(|known| known == import) {
                names.push(import.to_owned());
            }
        }
        place += 1;
    }
    assert!(names.len() > 10, "{names:?}");
}

#[tokio::test]
async fn pages_of_other_origins_get_no_permission() {
    let fixture = fixture();
    let question = "access-control-request-method: POST\r\n";
    for origin in ["http://localhost:3000", "http://127.0.0.1:1"] {
        let answer = fixture.raw(asks("OPTIONS /v1/tasks", &format!("origin: {origin}\r\n{question}"))).await;
        assert!(!answer.starts_with("HTTP/1.1 2") && !answer.contains("access-control-allow"), "{answer}");
        let answer = fixture.raw(asks("GET /v1/status", &format!("origin: {origin}\r\n"))).await;
        assert!(!answer.contains("access-control-allow"), "{answer}");
    }
    let foreign = fixture.raw(asks("GET /v1/status", "origin: https://example.org\r\n")).await;
    assert!(foreign.starts_with("HTTP/1.1 403") && !foreign.contains("access-control-allow"), "{foreign}");
}

#[tokio::test]
async fn pages_of_other_programs_on_this_machine_change_nothing() {
    let fixture = fixture();
    let send = async |origin: &str, site: &str| {
        let request = Request::post("/v1/tasks").json(&json!({ "kind": "tenure.echo" }));
        fixture.once(request.header("origin", origin).header("sec-fetch-site", site)).await
    };
    for site in ["same-site", "cross-site"] {
        let refusal = send("http://localhost:3000", site).await.unwrap_err();
        assert_eq!((refusal.code, refusal.status()), (Code::Foreign, 403), "{site}");
        assert!(send(&format!("http://{DEAD_HTTP}"), site).await.is_ok(), "the page of another node, {site}");
    }
    assert!(send("http://localhost:3000", "same-origin").await.is_ok(), "the page behind a proxy");
}

#[tokio::test]
async fn the_page_of_another_node_may_ask() {
    let fixture = fixture();
    // The third node of the toy has died. Its HTTP address is known.
    let origin = format!("origin: http://{DEAD_HTTP}\r\n");
    let question = format!("{origin}access-control-request-method: POST\r\n");
    let answer = fixture.raw(asks("OPTIONS /v1/tasks", &question)).await;
    assert!(answer.starts_with("HTTP/1.1 204") && answer.contains("access-control-allow-methods"), "{answer}");
    let answer = fixture.raw(asks("GET /v1/status", &origin)).await;
    let permission = format!("access-control-allow-origin: http://{DEAD_HTTP}\r\n");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains(&permission), "{answer}");
    let page = fixture.once(Request::get("/ui")).await.unwrap();
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.ends_with(&format!("connect-src 'self' {DEAD_HTTP}")), "{policy}");
}

#[tokio::test]
async fn a_node_tells_which_masters_it_has_seen() {
    let fixture = fixture();
    let seen = loop {
        let seen: types::Masters = fixture.cluster.get("/v1/masters").await.unwrap();
        if !seen.masters.is_empty() {
            break seen;
        }
        tokio::task::yield_now().await;
    };
    let master = &seen.masters[0];
    assert_eq!((master.master_label.as_str(), master.epoch, master.ended_ago_ms), ("n2", 3, None));
}

#[tokio::test]
async fn a_client_learns_what_it_may_do() {
    let open = fixture().get("/v1/access").await;
    assert_eq!((&open["role"], &open["token"]), (&json!("admin"), &Value::Null));
}
