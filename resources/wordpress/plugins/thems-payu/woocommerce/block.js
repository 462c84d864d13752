/* The payment method for the checkout block: a title and a description. The payment itself is made on PayU's page. */
( function ( registry, settings, element, entities ) {
	const data = settings.getSetting( 'thems_payu_data', {} );
	const title = entities.decodeEntities( data.title || 'PayU' );
	const Content = () => entities.decodeEntities( data.description || '' );

	registry.registerPaymentMethod( {
		name: 'thems_payu',
		label: title,
		ariaLabel: title,
		content: element.createElement( Content ),
		edit: element.createElement( Content ),
		canMakePayment: () => true,
		supports: { features: data.supports || [ 'products' ] },
	} );
} )( window.wc.wcBlocksRegistry, window.wc.wcSettings, window.wp.element, window.wp.htmlEntities );
