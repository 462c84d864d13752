# nginx's page cache, and the local URL of the purge log.
page_purge_folder: ""
page_purge_url: ""
