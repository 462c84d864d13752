# The built-in rules of anonymization, in the format of the site manifest's `anonymize`: docs/how-to/anonymize.md.
# Tables and columns are those of WordPress 7.1, WooCommerce 11.0.1 to 11.4.1, and our own plugins.

tables:
  # Content and settings
  links: keep
  termmeta: keep
  terms: keep
  term_relationships: keep
  term_taxonomy: keep
  thems_products: keep
  wc_category_lookup: keep
  wc_product_attributes_lookup: keep
  wc_product_download_directories: keep
  wc_product_meta_lookup: keep
  wc_tax_rate_classes: keep
  woocommerce_attribute_taxonomies: keep
  woocommerce_shipping_zones: keep
  woocommerce_shipping_zone_locations: keep
  woocommerce_shipping_zone_methods: keep
  woocommerce_tax_rates: keep
  woocommerce_tax_rate_locations: keep

  # People
  users:
    {user_login: hash, user_pass: blank, user_nicename: hash, user_email: email, user_url: blank,
     user_activation_key: blank, display_name: name}
  comments:
    {comment_author: name, comment_author_email: email, comment_author_url: blank, comment_author_IP: blank,
     comment_content: text, comment_agent: blank, comment_approved: keep, comment_type: keep}
  wc_customer_lookup:
    {username: hash, first_name: name, last_name: name, email: email, postcode: blank, city: name, country: keep,
     state: keep, billing_phone: blank, shipping_phone: blank}
  wc_stock_notifications: {user_email: email, status: keep, cancellation_source: keep}

  # Orders
  wc_orders:
    {billing_email: email, transaction_id: hash, ip_address: blank, user_agent: blank, customer_note: text,
     status: keep, currency: keep, type: keep, payment_method: keep, payment_method_title: keep}
  wc_order_addresses:
    {first_name: name, last_name: name, company: name, address_1: hash, address_2: blank, city: name, postcode: blank,
     email: email, phone: blank, address_type: keep, country: keep, state: keep}
  wc_order_operational_data: {order_key: hash, created_via: keep, woocommerce_version: keep, cart_hash: keep}
  woocommerce_downloadable_product_permissions:
    {order_key: hash, user_email: email, download_id: keep, downloads_remaining: keep}
  thems_payu_payments:
    {reference: hash, payu_id: hash, refunds: blank, error: blank, pos_id: blank, mode: keep, currency: keep,
     status: keep, problem: keep, dismissed: keep}
  thems_orders: {token: hash, name: name, email: email}
  thems_order_lines: keep
  wc_order_coupon_lookup: keep
  wc_order_product_lookup: keep
  wc_order_stats: keep
  wc_order_tax_lookup: keep
  woocommerce_order_items: keep

  # Keys, tokens and sessions
  wc_stock_notificationmeta: empty # the keys of verification and unsubscribe links
  wc_ucp_idempotency_keys: empty # stored API responses
  wc_webhooks: empty
  woocommerce_api_keys: empty
  woocommerce_payment_tokenmeta: empty
  woocommerce_payment_tokens: empty
  woocommerce_sessions: empty
  wfls_2fa_secrets: empty # Wordfence

  # Logs and queues. Pending actions would deliver webhooks
  actionscheduler_actions: leave-out
  actionscheduler_claims: leave-out
  actionscheduler_groups: keep
  actionscheduler_logs: leave-out
  wc_admin_note_actions: leave-out
  wc_admin_notes: leave-out
  wc_download_log: leave-out
  wc_email_unsubscribes: leave-out
  wc_order_fulfillment_meta: leave-out
  wc_order_fulfillments: leave-out
  wc_rate_limits: leave-out
  wc_reserved_stock: leave-out
  woocommerce_log: empty # plugins log their API requests

post_types:
  shop_order: order
  shop_order_placehold: order
  shop_order_refund: order
  shop_subscription: order
  user_request: drop
  customize_changeset: drop
  oembed_cache: drop
  scheduled-action: drop
  shop_webhook: drop
  # Form submissions of Jetpack, Flamingo and Ninja Forms
  feedback: drop
  flamingo_*: drop
  nf_sub: drop
  attachment: keep
  custom_css: keep
  nav_menu_item: keep
  page: keep
  post: keep
  product: keep
  product_variation: keep
  revision: keep
  shop_coupon: keep
  wp_*: keep

order_meta:
  _billing_first_name: name
  _billing_last_name: name
  _billing_company: name
  _billing_address_1: hash
  _billing_address_2: blank
  _billing_city: name
  _billing_postcode: blank
  _billing_email: email
  _billing_phone: blank
  _billing_country: keep
  _billing_state: keep
  _billing_address_index: drop
  _shipping_first_name: name
  _shipping_last_name: name
  _shipping_company: name
  _shipping_address_1: hash
  _shipping_address_2: blank
  _shipping_city: name
  _shipping_postcode: blank
  _shipping_email: email
  _shipping_phone: blank
  _shipping_country: keep
  _shipping_state: keep
  _shipping_address_index: drop
  _customer_ip_address: blank
  _customer_user_agent: blank
  _order_key: hash
  _transaction_id: hash
  _refund_reason: text
  _customer_user: keep
  _cart_discount: keep
  _cart_discount_tax: keep
  _cart_hash: keep
  _cogs_total_value: keep
  _cogs_value: keep
  _completed_date: keep
  _created_via: keep
  _date_completed: keep
  _date_paid: keep
  _download_permissions_granted: keep
  _new_order_email_sent: keep
  _order_currency: keep
  _order_shipping: keep
  _order_shipping_tax: keep
  _order_stock_reduced: keep
  _order_tax: keep
  _order_total: keep
  _order_version: keep
  _paid_date: keep
  _payment_method: keep
  _payment_method_title: keep
  _prices_include_tax: keep
  _recorded_coupon_usage_counts: keep
  _recorded_sales: keep
  _refund_amount: keep
  _refund_type: keep
  _refunded_by: keep
  _refunded_payment: keep
  _thems_payu_locale: keep
  _thems_payu_sandbox: keep
  _wp_page_template: keep
  _wp_trash_meta_status: keep
  _wp_trash_meta_time: keep
  is_vat_exempt: keep
  # Of items
  _fee_amount: keep
  _line_subtotal: keep
  _line_subtotal_tax: keep
  _line_tax: keep
  _line_tax_data: keep
  _line_total: keep
  _product_id: keep
  _qty: keep
  _reduced_stock: keep
  _refunded_item_id: keep
  _restock_refunded_items: keep
  _tax_class: keep
  _tax_status: keep
  _variation_id: keep
  compound: keep
  cost: keep
  coupon_info: keep
  discount_amount: keep
  discount_amount_tax: keep
  instance_id: keep
  Items: keep
  label: keep
  method_id: keep
  rate_id: keep
  rate_percent: keep
  shipping_tax_amount: keep
  tax_amount: keep
  taxes: keep
  total_tax: keep
  pa_*: keep
  coupon_data: drop # it has the addresses that may use the coupon
  _edit_l*: drop
  _debug_log_source*: drop
  _cart_order_items_snapshot: drop
  _coupons_hash: drop
  _fees_hash: drop
  _line_items_hash: drop
  _shipping_hash: drop
  _taxes_hash: drop
  _coupon_held_keys*: drop
  _wc_billing/*: drop
  _wc_shipping/*: drop
  _wc_other/*: drop
  _wc_order_attribution_*: drop
  _stripe_*: drop
  "*password*": drop
  "*secret*": drop
  "*token*": drop

user_meta:
  first_name: name
  last_name: name
  nickname: name
  description: text
  billing_first_name: name
  billing_last_name: name
  billing_company: name
  billing_address_1: hash
  billing_address_2: blank
  billing_city: name
  billing_postcode: blank
  billing_email: email
  billing_phone: blank
  billing_country: keep
  billing_state: keep
  shipping_first_name: name
  shipping_last_name: name
  shipping_company: name
  shipping_address_1: hash
  shipping_address_2: blank
  shipping_city: name
  shipping_postcode: blank
  shipping_email: email
  shipping_phone: blank
  shipping_country: keep
  shipping_state: keep
  admin_color: keep
  comment_shortcuts: keep
  dismissed_wp_pointers: keep
  infinite_scrolling: keep
  last_update: keep
  locale: keep
  paying_customer: keep
  rich_editing: keep
  show_admin_bar_front: keep
  show_welcome_panel: keep
  syntax_highlighting: keep
  use_ssl: keep
  wc_last_active: keep
  "*capabilities": keep
  "*user_level": keep
  _new_email: drop
  _two_factor*: drop
  _wc_billing/*: drop
  _wc_shipping/*: drop
  _wc_other/*: drop
  _wc_order_attribution_*: drop
  _woocommerce_*: drop
  community-events-location: drop
  shipping_method: drop
  wc_last_order*: drop
  wc_money_spent*: drop
  wc_order_count*: drop
  "*api_key*": drop
  "*password*": drop
  "*secret*": drop
  "*token*": drop

comment_meta:
  is_customer_note: keep
  note_group: keep
  rating: keep
  verified: keep
  akismet_*: drop

# Of other posts than orders. Unknown keys are copied, because they hold the products and the pages.
post_meta:
  _used_by: email
  customer_email: drop
  _maybe_used_by_*: drop
  _wp_attachment_metadata: keep
  "*api_key*": drop
  "*secret*": drop

# Unknown options are copied, without their secrets and email addresses.
options:
  _transient_*: drop
  _site_transient_*: drop
  jetpack_private_options: drop
  jetpack_secrets: drop
  recovery_keys: drop
  thems_checkout_*: drop
  thems_events: drop
  thems_mail_*: drop
  thems_maintenance: drop
  thems_payu_lock_*: drop
  thems_payu_restore: drop
  thems_payu_token_*: drop
  thems_purge_*: drop
  thems_restored: drop
  thems_session_*: drop
  thems_upload_*: drop
  woocommerce_bacs_accounts: drop
  woocommerce_helper_data: drop
