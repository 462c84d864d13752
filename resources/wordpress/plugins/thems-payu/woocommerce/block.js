/* PayU's choices in the checkout block. The Store API says which of them are available for the cart. */
( function ( registry, settings, { createElement: make, RawHTML, useEffect, useState }, { decodeEntities } ) {
	const logo = ( method, className ) => make( 'img', { src: method.logo, className, alt: '', referrerPolicy: 'no-referrer' } );

	/* The description, the list of banks or providers, and PayU's terms. */
	function Content( { choice, billing, eventRegistration, emitResponse } ) {
		const total = billing ? ( billing.cartTotal.value * 100 ) / 10 ** billing.currency.minorUnit : 0;
		const offered = choice.methods.filter( ( one ) => ! total || ( one.min <= total && total <= one.max ) );
		const [ clicked, setClicked ] = useState( '' );
		const chosen = offered.length === 1 ? offered[ 0 ].value : clicked;

		useEffect(
			() =>
				eventRegistration?.onPaymentSetup( () => ( {
					type: emitResponse.responseTypes.SUCCESS,
					meta: { paymentMethodData: { [ `${ choice.name }_method` ]: chosen, thems_payu_locale: choice.locale } },
				} ) ),
			[ chosen, eventRegistration?.onPaymentSetup ]
		);

		const option = ( method ) =>
			make(
				'label',
				{ key: method.value },
				make( 'input', { type: 'radio', name: `${ choice.name }_method`, value: method.value, checked: method.value === chosen, onChange: () => setClicked( method.value ) } ),
				logo( method ),
				make( 'span', null, decodeEntities( method.name ) )
			);
		return make(
			'div',
			null,
			make( RawHTML, null, choice.description ),
			choice.hasList && make( 'div', { className: 'thems-payu-list', role: 'radiogroup', 'aria-label': decodeEntities( choice.title ) }, offered.map( option ) ),
			make( RawHTML, { className: 'thems-payu-terms' }, choice.terms )
		);
	}

	for ( const choice of settings.getSetting( 'paymentMethodData', {} ).thems_payu?.choices || [] ) {
		const title = decodeEntities( choice.title );
		const [ first ] = choice.hasList ? [] : choice.methods;
		registry.registerPaymentMethod( {
			name: choice.name,
			label: make( 'span', { className: 'thems-payu-label' }, title, first?.logo && logo( first, 'thems-payu-logo' ) ),
			ariaLabel: title,
			content: make( Content, { choice } ),
			edit: make( Content, { choice } ),
			canMakePayment: () => choice.name !== 'thems_payu_apple_pay' || !! window.ApplePaySession,
			supports: { features: [ 'products' ] },
		} );
	}
} )( window.wc.wcBlocksRegistry, window.wc.wcSettings, window.wp.element, window.wp.htmlEntities );
